// Package gpu embeds the sources below this directory, so that meshctl can build modules without a clone.
//
// The host's drivers are in the directory device, and kernel defines the commands that they execute. The directories
// array and model hold code that runs in guests and issues those commands.
package gpu

import "embed"

//go:embed array/*.go array/linalg/*.go array/internal/*/*.go internal/runner/*/*.go textfile/*.go
//go:embed array/grid/*.go array/math32/*.go array/math64/*.go array/rng/*.go
//go:embed internal/selftest/*.go internal/selftest/*.txt
//go:embed device/cpu/internal/*/*.go device/cpu/internal/*/*.s
//go:embed device/cpu/*.go device/cpu/*.s device/internal/custom/*/*.go device/internal/custom/native/*.s
var source embed.FS

// Source returns the files below this directory that modules and their native tests need, apart from those that the
// packages kernel and model supply themselves.
func Source() embed.FS { return source }
