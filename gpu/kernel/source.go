//go:build !wasip1

package kernel

import "embed"

//go:embed *.go op/*.go
var source embed.FS

// Source returns the source files of this package and of package op, so that guest projects outside this repository can
// include them.
func Source() embed.FS { return source }
