package gpu

import "embed"

//go:embed array/*.go array/linalg/*.go array/internal/*/*.go internal/runner/*/*.go cpu/*.go cpu/*.s
//go:embed textfile/*.go
//go:embed internal/selftest/*.go internal/selftest/*.txt internal/custom/*/*.go internal/custom/native/*.s
var source embed.FS

// Source returns the files below this directory that modules and their native tests need, apart from those that the
// packages kernel and model supply themselves.
func Source() embed.FS { return source }
