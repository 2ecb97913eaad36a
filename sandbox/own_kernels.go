package sandbox

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"idlemesh/sandbox/frame"
)

// ErrNoOwnKernels is wrapped by the error of TestOwnKernels for a device that works, but lacks something that own
// kernels need. Own kernels are the custom kernels that a tenant writes and embeds in its module.
var ErrNoOwnKernels = errors.New("the device cannot run own kernels")

// TestOwnKernels checks that custom kernels, as tenants write them, give the same results on the device as on the CPU.
// It runs in a dedicated worker, so that a kernel compiler that crashes or hangs fails no other test.
func (d *Device) TestOwnKernels(ctx context.Context) error {
	_, end, err := d.test(ctx, frame.Measure{OwnKernels: true}, nil)
	if err == nil && end.Lacks != "" {
		return fmt.Errorf("%w: %s", ErrNoOwnKernels, end.Lacks)
	}
	return err
}

// CompilerFault returns how the device's compiler of own kernels has failed during a run, or "". A pool with a
// Config.Dir remembers this like a faulty fast kernel.
func (d *Device) CompilerFault() string {
	d.p.mu.Lock()
	defer d.p.mu.Unlock()
	return d.off.Compiler
}

func (d *Device) noteCompilerFault(why string) {
	d.changeKernelsOff(func(off *kernelsOff) bool {
		if off.Compiler != "" {
			return false
		}
		off.Compiler = cmp.Or(why, "the worker gave no reason")
		return true
	})
}
