//go:build ((linux && cgo) || darwin) && (amd64 || arm64)

package dl

import (
	"runtime"

	"github.com/ebitengine/purego"
)

// Open loads the library with the given name or path, as dlopen does.
func Open(name string) (Library, error) {
	runtime.LockOSThread() // The loader keeps its error text per thread, and purego reads it in a second call.
	defer runtime.UnlockOSThread()
	handle, err := purego.Dlopen(name, purego.RTLD_NOW|purego.RTLD_LOCAL)
	return Library{handle}, err
}

// Lookup returns the named function, or zero if the library lacks it.
func (l Library) Lookup(name string) Func {
	f, _ := purego.Dlsym(l.handle, name)
	return Func(f)
}

// Call calls f. Pointers stay valid during the call if they are converted to uintptr in the argument list.
//
//go:uintptrescapes
func (f Func) Call(args ...uintptr) uintptr {
	result, _, _ := purego.SyscallN(uintptr(f), args...)
	return result
}
