package cuda

import (
	"fmt"
	"unsafe"

	"idlemesh/gpu/device/internal/simt"
	"idlemesh/gpu/kernel"
)

// Launch runs cmds in order and returns when they have finished. Command lists are short, so the stop channel is
// checked only once, before the first command.
func (b *Backend) Launch(stop <-chan struct{}, cmds []kernel.Command) error {
	select {
	case <-stop:
		return ErrStopped
	default:
	}
	wait, err := b.Enqueue(cmds)
	if err == nil {
		_, err = wait()
	}
	return err
}

// launch runs cmds with the kernels that the tuner has chosen so far. The caller holds b.running.
func (b *Backend) launch(cmds []kernel.Command) error {
	wait, err := b.enqueue(cmds, 1)
	if err == nil {
		_, err = wait()
	}
	return err
}

// arguments returns pointers to the arguments of l's kernel, in the form that the driver takes.
func arguments(l *simt.Launch) [6]unsafe.Pointer {
	return [...]unsafe.Pointer{
		unsafe.Pointer(&l.Addrs[0]), unsafe.Pointer(&l.Addrs[1]), unsafe.Pointer(&l.Addrs[2]),
		unsafe.Pointer(&l.Addrs[3]), unsafe.Pointer(&l.Addrs[4]), unsafe.Pointer(&l.Args),
	}
}

// run enqueues the launches in order. The context must be current.
func (d *device) run(launches []simt.Launch, useGraphs bool) (r result) {
	if useGraphs {
		if g := d.graphs.find(launches); g != nil {
			r.then(d.graphs.launch, g.exec, d.stream)
			launches = nil
		}
	}
	var l simt.Launch
	params := arguments(&l)
	for i := 0; i < len(launches) && r == success; i++ {
		l = launches[i]
		r = d.enqueue(l.Function, l.Groups, simt.LargeGroup, params[:])
	}
	return r
}

// prepareLocked plans the kernel launches for cmds and allocates the scratch memory that they need. The caller must
// copy the returned table to its address before the first launch.
func (b *Backend) prepareLocked(cmds []kernel.Command) (table []byte, address uint64, err error) {
	p := &b.plan
	p.Reset()
	p.AddList(cmds, b.addressesLocked)
	if p.Err != nil {
		return nil, 0, p.Err
	}
	if size := p.ScratchSize(b.scratch.size); size != b.scratch.size {
		b.releaseLocked(&b.scratch)
		m, err := b.allocLocked(size)
		if err != nil {
			return nil, 0, fmt.Errorf("memory for kernels: %w", err)
		}
		b.scratch = m
	}
	table, offset := p.Finish(b.scratch.size)
	for i := range p.Launches {
		p.Launches[i].Addrs[4] = b.scratch.addr
	}
	return table, b.scratch.addr + offset, nil
}

// addressesLocked returns the device addresses of a command's operands. That of an unused operand is 0.
func (b *Backend) addressesLocked(c *kernel.Command) [4]uint64 {
	at := func(o *kernel.Operand) uint64 { return b.bufs[o.Buffer].addr + o.Offset }
	return [4]uint64{at(&c.Dst), at(&c.A), at(&c.B), at(&c.C)}
}
