//go:build amd64 || arm64

package opencl

import (
	"syscall"

	"golang.org/x/sys/windows"
)

// loadLibrary searches only the system directory, so that a DLL in the working directory is never loaded.
func loadLibrary(name string) (lookup func(string) (uintptr, error), err error) {
	library, err := windows.LoadLibraryEx(name, 0, windows.LOAD_LIBRARY_SEARCH_SYSTEM32)
	return func(symbol string) (uintptr, error) { return windows.GetProcAddress(library, symbol) }, err
}

func callC(f uintptr, args []uintptr) uintptr {
	result, _, _ := syscall.SyscallN(f, args...)
	return result
}
