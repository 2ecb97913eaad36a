//go:build !wasip1

package guest

import "embed"

//go:embed *.go c/*.h rust/Cargo.toml rust/src
var source embed.FS

// Source returns the source files of this package and of its C and Rust counterparts, for projects outside this
// repository.
func Source() embed.FS { return source }
