package engine

import (
	"idlemesh/gpu/kernel"
	"idlemesh/sandbox/trace"
)

// roundingError returns the relative error that a control run gives to a kernel's results. It is several times that of
// an honest device.
func roundingError(op kernel.Op) float32 {
	switch op {
	case kernel.Fill, kernel.Copy, kernel.Transpose, kernel.Cast, kernel.GetRows, kernel.KVAppend, kernel.TopK:
		return 0 // These kernels only move values.
	case kernel.GemmF16, kernel.AttentionF16:
		return 0x1p-8
	}
	return 0x1p-16
}

func largestRoundingError(cmds []kernel.Command) (largest float32) {
	for i := range cmds {
		largest = max(largest, roundingError(cmds[i].Op))
	}
	return largest
}

// submitPerturbed runs a command list of a control run, and perturbs the result of each command. As in submitProbed,
// the guest cannot tell that the list was split.
func (t *tracer) submitPerturbed(cmds []kernel.Command) (ev kernel.Event, err error) {
	device := t.r.gpu.device
	if len(cmds) == 0 || !isValid(device, cmds) {
		ev, err = device.Submit(cmds)
		return ev - min(ev, t.extraEvents), err
	}
	buf := make([]byte, 64<<10)
	var calls uint64
	for _, call := range kernel.Calls(cmds) {
		if ev, err = device.Submit(call); err == nil {
			err = t.perturb(&call[0], t.pending.Calls+calls, buf)
		}
		if err != nil {
			return 0, err
		}
		calls++
	}
	t.extraEvents += kernel.Event(calls - 1)
	return ev - t.extraEvents, nil
}

func (t *tracer) perturb(c *kernel.Command, call uint64, buf []byte) (err error) {
	sizes, types := c.Layout()
	device, size := t.r.gpu.device, roundingError(c.Op)
	if size == 0 || types[0] != kernel.F32 {
		return nil
	}
	seed := call<<32 + uint64(t.again.ControlSeed) // Offsets are multiples of the buffer's size.
	for off := uint64(0); off < sizes[0] && err == nil; off += uint64(len(buf)) {
		p := buf[:min(uint64(len(buf)), sizes[0]-off)]
		if err = device.Read(c.Dst.Buffer, c.Dst.Offset+off, p); err == nil {
			trace.Perturb(p, seed+off, size)
			err = device.Write(c.Dst.Buffer, c.Dst.Offset+off, p)
		}
	}
	return err
}
