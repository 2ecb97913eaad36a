package device

import (
	"idlemesh/gpu/device/internal/custom/offload"
	"idlemesh/gpu/device/internal/custom/trial"
)

var (
	// ErrCompiler is wrapped by the error of an own kernel that a device cannot compile, or has compiled wrongly.
	ErrCompiler = offload.ErrCompiler
	// ErrNoOwnKernels is wrapped by the error of a device that lacks something that own kernels need, such as float64.
	ErrNoOwnKernels = offload.ErrUnsupported
)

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
