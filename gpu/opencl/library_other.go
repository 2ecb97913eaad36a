//go:build !(((linux && cgo) || darwin || windows) && (amd64 || arm64))

package opencl

import "errors"

// loadLibrary always fails in this build. Without cgo, purego could load the driver on Linux, but it would disable
// syscall.AllThreadsSyscall, which such a build needs to confine its workers.
func loadLibrary(string) (lookup func(string) (uintptr, error), err error) {
	return nil, errors.New("OpenCL requires a 64-bit build for Windows, for macOS, or for Linux with cgo")
}

func callC(uintptr, []uintptr) uintptr { panic("no library is loaded") }
