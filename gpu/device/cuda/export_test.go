//go:build linux && cgo

package cuda

import (
	"idlemesh/gpu/device/internal/ptx"
	"idlemesh/gpu/device/internal/simt"
	"idlemesh/gpu/kernel"
)

// OpenLibrary opens a GPU through the driver library at the given path.
var OpenLibrary = open

// HasContext reports whether b currently has a CUDA context.
func (b *Backend) HasContext() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.hasContext
}

// UseFastKernels enables or disables every fast path without a trial, for commands of any size.
func (b *Backend) UseFastKernels(on bool) {
	b.plan.Eager = on
	for _, name := range simt.FastNames() {
		b.tuner.Set(kernel.Choice{Name: name, Used: on})
	}
}

// LimitLaunches sets the estimated steps above which b splits a launch. Zero restores the default.
func (b *Backend) LimitLaunches(steps uint64) { b.plan.MaxSteps = steps }

// Choose tries one fast path. The backend must have a buffer.
func (b *Backend) Choose(name string) kernel.Choice { return b.tuner.Choose(name) }

// Force enables a fast path whatever its trial has shown.
func (b *Backend) Force(name string) { b.tuner.Set(kernel.Choice{Name: name, Used: true}) }

// Graphs returns the number of CUDA graphs that b has built.
func (b *Backend) Graphs() (n int) {
	for _, g := range b.gpu.graphs.graphs {
		if g != nil && g.exec != 0 {
			n++
		}
	}
	return n
}

// Launches plans cmds, reusing b's plan, and returns the number of kernel launches.
func (b *Backend) Launches(cmds []kernel.Command) int {
	b.mu.Lock()
	defer b.mu.Unlock()
	_, _, _ = b.prepareLocked(cmds)
	return len(b.plan.Launches)
}

// Modules returns the PTX of each shipped kernel, by name, for a compute capability.
func Modules(capability int) (map[string]string, error) {
	return ptx.Modules(compressedPTX, capability)
}

// SetModules replaces the PTX that b gives its driver. It must be called before the first Alloc.
func (b *Backend) SetModules(ptx map[string]string) { b.kernels = ptx }

// AssumeWDDM makes b behave as it does on Windows and in WSL 2.
func (b *Backend) AssumeWDDM() { b.gpu.oversubscribes = true }
