//go:build !wasip1

package kernel

import "embed"

//go:embed *.go
var source embed.FS

// Source returns this package's source files, so that guest projects outside this repository can include them.
func Source() embed.FS { return source }
