package device

import (
	"errors"
	"fmt"

	"idlemesh/gpu/device/opencl"
	"idlemesh/gpu/kernel"
)

// Prepare compiles all kernels now, if the backend would otherwise compile each on first use.
func (d *Device) Prepare() error {
	if b, ok := d.b.(interface{ Prepare() error }); ok {
		return b.Prepare()
	}
	return nil
}

// maxCompileSteps limits the reports of Compile, because a node accepts only so many from a worker.
const maxCompileSteps = 64

// Compile compiles all kernels now, if the backend would otherwise compile each on first use. It calls report before
// every few kernels if the backend tells its progress.
func (d *Device) Compile(report func(Step)) error {
	b, ok := d.b.(interface {
		Compile(report func(done, total int, name string)) error
	})
	if !ok {
		return d.Prepare()
	}
	return b.Compile(func(done, total int, name string) {
		if stride := (total + maxCompileSteps - 1) / maxCompileSteps; done%stride == 0 {
			report(Step{Done: done, Total: total, Name: name})
		}
	})
}

// Check tests that the device works: it runs a kernel and reads its result. It returns the bytes of device memory that
// no process uses, or zero if the driver does not say.
func (d *Device) Check() (free uint64, err error) {
	h, err := d.b.Alloc(4)
	if err != nil {
		return 0, err
	}
	defer d.b.Free(h)
	err = d.b.Launch(nil, []kernel.Command{{Op: kernel.Fill, M: 1, N: 1, Dst: kernel.Operand{Buffer: h}}})
	if err == nil {
		err = d.b.Read(h, 0, make([]byte, 4))
	}
	if b, ok := d.b.(interface{ FreeMemory() (uint64, bool) }); ok && err == nil {
		if n, known := b.FreeMemory(); known {
			free = max(n, 1)
		}
	}
	return free, err
}

// ContextMemory returns the bytes of device memory that each process on the device needs besides its buffers.
func (d *Device) ContextMemory() uint64 {
	if b, ok := d.b.(interface{ ContextMemory() uint64 }); ok {
		return b.ContextMemory()
	}
	return 0
}

// Exclusive reports whether only one process at a time can hold buffers on the device.
func (d *Device) Exclusive() bool {
	b, ok := d.b.(interface{ Exclusive() bool })
	return ok && b.Exclusive()
}

// OnFault registers f to be called when the backend fails a request that was valid and within its quota, for example
// because another program has taken the memory. The run is not to blame for such an error. Call OnFault before the
// first Session, and only if the quota is backed by real device memory.
func (d *Device) OnFault(f func(error)) { d.onFault = f }

// fault reports a backend's error, if there is one, to the OnFault callback and returns it. A tensor beyond the
// driver's limit is the run's own error. Otherwise any run could take a healthy device out of service, and avoid its
// bill.
func (d *Device) fault(err error) error {
	if err != nil && d.onFault != nil && !errors.Is(err, opencl.ErrTooLarge) {
		d.onFault(err)
	}
	return err
}

// largePage is the granularity in which GPU drivers map memory. They pack only smaller buffers into shared pages.
const largePage = 2 << 20

// padding returns the most memory that a driver may waste on a buffer of the given size.
func padding(size uint64) uint64 {
	if size >= largePage {
		return -size % largePage
	}
	return largePage/(largePage/size) - size
}

// allocFailedLocked classifies the backend's refusal to allocate charge bytes. It is a fault unless padding explains
// it. Otherwise a run could avoid its bill by filling the device with buffers of an awkward size.
func (d *Device) allocFailedLocked(charge uint64, err error) error {
	if d.padded+padding(charge) <= d.quota-d.used-charge+paddingAllowance {
		_ = d.fault(fmt.Errorf("allocate %d bytes within the quota: %w", charge, err))
	}
	return err
}

// paddingAllowance is the padding, in bytes, that fits in the memory that a backend keeps back from its VRAM.
const paddingAllowance = 256 << 20

// launchFailed classifies the error of a launch, which is not a fault if the launch was interrupted.
func (d *Device) launchFailed(stop <-chan struct{}, err error) error {
	if isClosed(stop) {
		return err
	}
	return d.fault(err)
}
