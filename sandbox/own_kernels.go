package sandbox

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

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

// TestOwnKernelsOnce is TestOwnKernels, unless it has passed with the same driver. A pool with a Config.Dir remembers
// that for later pools.
func (d *Device) TestOwnKernelsOnce(ctx context.Context) error {
	d.p.mu.Lock()
	hasPassed := d.off.HasPassed
	d.p.mu.Unlock()
	if hasPassed {
		return nil
	}
	if err := d.TestOwnKernels(ctx); err != nil {
		return err
	}
	d.changeKernelsOff(func(off *kernelsOff) bool {
		off.HasPassed = true
		return true
	})
	return nil
}

// maxBlamed keeps the list of miscompiled kernels small. One that is forgotten costs only another attempt.
const maxBlamed = 64

// blameOwnKernel has later workers avoid the way in which a kernel was compiled. It reports whether that is new.
func (d *Device) blameOwnKernel(name string) bool {
	return d.changeKernelsOff(func(off *kernelsOff) bool { return off.blame(name) })
}

func (off *kernelsOff) blame(name string) bool {
	if slices.Contains(off.Blamed, name) || !kernelName.MatchString(name) {
		return false
	}
	off.Blamed = append(off.Blamed[max(len(off.Blamed)+1-maxBlamed, 0):], name)
	return true
}

// blamedOnLocked returns the value of frame.Setup.Blamed for a worker with the given devices.
func blamedOnLocked(devices []*Device) (names string) {
	var all kernelsOff
	for _, d := range devices {
		for _, name := range d.off.Blamed {
			all.blame(name)
		}
	}
	for _, name := range all.Blamed {
		names += name + "\n"
	}
	return names
}

// CompilerFault returns how the device's compiler of own kernels has failed during a run, in a way that no single
// kernel explains, or "". A pool with a Config.Dir remembers this like a faulty fast kernel.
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
