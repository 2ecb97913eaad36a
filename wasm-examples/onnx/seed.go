//go:build wasip1

package main

import _ "unsafe" // for go:linkname

// startupRand seeds Go's runtime in place of the job's random seed. The runtime draws random numbers for map hashes and
// for its type assertion caches, so with the job's seed the fuel on the bill would differ from that of --dry-run. The
// module needs no randomness, and it hashes only the names in its own tenant's files.
//
//go:linkname startupRand runtime.startupRand
var startupRand = []byte("the same seed in every job")
