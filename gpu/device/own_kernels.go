package device

import (
	"idlemesh/gpu/device/cpu"
	"idlemesh/gpu/device/internal/custom/offload"
	"idlemesh/gpu/device/internal/custom/trial"
)

var (
	// ErrCompiler is wrapped by the error of an own kernel that a device cannot compile, or has compiled wrongly.
	ErrCompiler = offload.ErrCompiler
	// ErrNoOwnKernels is wrapped by the error of a device that lacks something that own kernels need, such as float64.
	ErrNoOwnKernels = offload.ErrUnsupported
)

// A Miscompilation is the ErrCompiler of one kernel that has given a wrong result.
type Miscompilation = offload.Miscompilation

// UseFallbacks lets the device work around its driver's compiler of own kernels, as a tenant's run needs and a test
// must not. The list has the Blame of each earlier Miscompilation. Call UseFallbacks before the first Session.
func (d *Device) UseFallbacks(blamed []string) {
	if r := runnerOf(d.b); r != nil {
		const hostMemory = 2 * offload.MaxHostBytes // This leaves room for rounding.
		r.UseFallbacks(func() offload.Host { return cpu.New(hostMemory) }, blamed)
	}
}

// runnerOf returns nil for a backend that needs no driver to compile own kernels.
func runnerOf(b Backend) *offload.Runner {
	if b, ok := b.(interface{ OwnKernels() *offload.Runner }); ok {
		return b.OwnKernels()
	}
	return nil
}

// noteSpareLocked tells the backend how much of the quota its driver may borrow, once so many more bytes are in use.
func (d *Device) noteSpareLocked(more uint64) {
	if b, ok := d.b.(interface{ NoteSpareMemory(uint64) }); ok {
		b.NoteSpareMemory(d.quota - min(d.used+d.padded+more, d.quota))
	}
}

// ownKernelTrials is the number of generated kernels that CheckOwnKernels runs after those with every instruction.
const ownKernelTrials = 4

// CheckOwnKernels tests the device's compiler of own kernels against the interpreter. A wrong result is an ErrCompiler.
func (d *Device) CheckOwnKernels() error { return trial.Check(d.b, 0, ownKernelTrials) }

// NoteConfinement says that the process can no longer start programs, which some drivers need for compiling. Call it
// before the first Session.
func (d *Device) NoteConfinement() { noteConfinement(d.b) }

func noteConfinement(b Backend) {
	if b, ok := b.(interface{ NoteConfinement() }); ok {
		b.NoteConfinement()
	}
}
