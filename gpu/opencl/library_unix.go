//go:build ((linux && cgo) || darwin) && (amd64 || arm64)

package opencl

import "github.com/ebitengine/purego"

func loadLibrary(name string) (lookup func(string) (uintptr, error), err error) {
	library, err := purego.Dlopen(name, purego.RTLD_NOW|purego.RTLD_LOCAL)
	return func(symbol string) (uintptr, error) { return purego.Dlsym(library, symbol) }, err
}

func callC(f uintptr, args []uintptr) uintptr {
	result, _, _ := purego.SyscallN(f, args...)
	return result
}
