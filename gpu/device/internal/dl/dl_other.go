//go:build !(((linux && cgo) || darwin || windows) && (amd64 || arm64))

package dl

import "errors"

// Open always fails in this build. Without cgo, purego could load libraries on Linux, but it would disable
// syscall.AllThreadsSyscall, which such a build needs to confine its workers.
func Open(string) (Library, error) {
	return Library{}, errors.New("GPU drivers require a 64-bit build for Windows, for macOS, or for Linux with cgo")
}

// Lookup always returns zero in this build.
func (Library) Lookup(string) Func { return 0 }

// Call panics in this build, where no Func can be obtained.
func (Func) Call(...uintptr) uintptr { panic("no library is loaded") }
