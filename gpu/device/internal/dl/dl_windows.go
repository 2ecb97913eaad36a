//go:build amd64 || arm64

package dl

import (
	"fmt"
	"path/filepath"
	"syscall"

	"golang.org/x/sys/windows"
)

// Open loads the DLL with the given name or absolute path. A name is searched for only in System32, so that a DLL in
// the working directory or on PATH is never loaded.
func Open(name string) (Library, error) {
	search := uintptr(windows.LOAD_LIBRARY_SEARCH_SYSTEM32)
	if filepath.IsAbs(name) {
		search |= windows.LOAD_LIBRARY_SEARCH_DLL_LOAD_DIR
	}
	handle, err := windows.LoadLibraryEx(name, 0, search)
	if err != nil {
		return Library{}, fmt.Errorf("%s: %w", name, err)
	}
	return Library{uintptr(handle)}, nil
}

// Lookup returns the named function, or zero if the library lacks it.
func (l Library) Lookup(name string) Func {
	f, _ := windows.GetProcAddress(windows.Handle(l.handle), name)
	return Func(f)
}

// Call calls f. Pointers stay valid during the call if they are converted to uintptr in the argument list.
//
//go:uintptrescapes
func (f Func) Call(args ...uintptr) uintptr {
	result, _, _ := syscall.SyscallN(uintptr(f), args...)
	return result
}
