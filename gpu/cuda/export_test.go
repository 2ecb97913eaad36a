//go:build linux && cgo

package cuda

import "idlemesh/gpu/kernel"

// OpenLibrary opens a GPU through the driver library at the given path.
var OpenLibrary = open

// HasContext reports whether b currently has a CUDA context.
func (b *Backend) HasContext() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.hasContext
}

// UsesCuBLAS reports whether b uses cuBLAS for GEMMs.
func (b *Backend) UsesCuBLAS() bool { return b.plan.CuBLAS }

// Launches plans cmds, reusing b's plan, and returns the number of kernel launches.
func (b *Backend) Launches(cmds []kernel.Command) int {
	_ = b.prepare(cmds)
	return len(b.plan.Launches)
}
