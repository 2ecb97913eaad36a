package engine

import (
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"slices"

	"lukechampine.com/blake3"

	"idlemesh/gpu/kernel"
	"idlemesh/sandbox"
	"idlemesh/sandbox/trace"
)

// submitProbed runs a command list in parts, and answers the probe between them. The guest cannot tell the difference:
// an invalid list still fails as a whole, and the extra submissions are left out of the event numbers.
func (t *tracer) submitProbed(cmds []kernel.Command) (ev kernel.Event, err error) {
	device, p, first := t.r.gpu.device, t.again.Probe, t.pending.Calls+1
	asked := func(i int) bool { return first+uint64(i) == p.Open || slices.Contains(p.Calls, first+uint64(i)) }
	from, parts := 0, 0
	submit := func(to int) {
		if from < to && err == nil {
			ev, err = device.Submit(cmds[from:to])
			from, parts = to, parts+1
		}
	}
	for i := range cmds {
		if !asked(i) || err != nil {
			continue
		}
		if from == 0 && !isValid(device, cmds) {
			break
		}
		submit(i)
		if call := first + uint64(i); call == p.Open {
			err = errors.Join(err, t.open(&cmds[i], func() error { submit(i + 1); return err }))
		} else {
			submit(i + 1)
			if err == nil {
				err = t.digest(call)
			}
		}
		if err != nil {
			t.r.abort(err)
		} else if first+uint64(i) == p.Last() {
			t.r.stop(sandbox.Cancelled, "the probe is answered")
			return 0, errStopped
		}
	}
	submit(len(cmds))
	if len(cmds) == 0 {
		return device.Submit(cmds)
	}
	if err == nil {
		t.extraEvents += kernel.Event(parts - 1)
	}
	return ev - t.extraEvents, err
}

// isValid reports whether the device would accept a command list.
func isValid(device Accelerator, cmds []kernel.Command) bool {
	held := map[kernel.Buffer]kernel.HeldBuffer{}
	for _, b := range device.Save().Buffers {
		held[b.Handle] = b
	}
	check := kernel.Checker{
		Size:  func(b kernel.Buffer) uint64 { return held[b].Size },
		Fixed: func(b kernel.Buffer) bool { return held[b].Loaded != "" },
	}
	_, _, err := check.List(cmds, kernel.Reference{})
	return err == nil
}

// digest hashes the run's state after a kernel call. It includes the chain, so that a difference persists even after
// the memory that held it has been overwritten.
func (t *tracer) digest(call uint64) error {
	t.settle()
	sum, err := hashMemory(t.r.gpu.device, t.r.gpu.device.Save().Buffers)
	if i := slices.Index(t.again.Probe.Calls, call); i < len(t.answer.Digests) {
		t.answer.Digests[i] = sha256.Sum256(append(sum, t.pending.Chain[:]...))
	}
	return err
}

// open hashes the opening of command c before and after the callback runs it.
func (t *tracer) open(c *kernel.Command, run func() error) (err error) {
	salt := sha256.Sum256(append([]byte("idlemesh opening"), t.r.spec.Seed...))
	export := io.Discard
	if t.again.Export && openingSize(c) <= trace.MaxOpening {
		if export, err = t.r.rawHost.Create(sandbox.Opening); err != nil {
			return err
		}
	}
	return t.r.openCall(&t.answer, salt, c, export, run)
}

// openingHeader is the size in bytes of an opening without its operands.
const openingHeader = 32 + kernel.Size

func openingSize(c *kernel.Command) (total uint64) {
	sizes, _ := c.Layout()
	for _, n := range sizes {
		total += min(n, trace.MaxOpening)
	}
	return openingHeader + total
}

func operandsOf(c *kernel.Command) [4]*kernel.Operand {
	return [4]*kernel.Operand{&c.Dst, &c.A, &c.B, &c.C}
}

// firstAlias returns the first operand of c that has the same memory as operand i. An opening keeps such operands
// together, because a kernel that works in place changes all of them.
func firstAlias(c *kernel.Command, i int) int {
	sizes, _ := c.Layout()
	all := operandsOf(c)
	for j := range i {
		if all[j].Buffer == all[i].Buffer && all[j].Offset == all[i].Offset && sizes[j] == sizes[i] {
			return j
		}
	}
	return i
}

// openCall fills in the answer about one kernel call, and writes the opening before the call to export.
func (r *run) openCall(a *trace.Answer, salt [32]byte, c *kernel.Command, export io.Writer, run func() error) error {
	before, after := blake3.New(32, nil), blake3.New(32, nil)
	err := r.writeOpening(io.MultiWriter(before, export), salt, c)
	if err == nil {
		err = run()
	}
	if err == nil {
		err = r.writeOpening(after, salt, c)
	}
	a.Kernel, a.Before, a.After = uint32(c.Op), [32]byte(before.Sum(nil)), [32]byte(after.Sum(nil))
	return err
}

func (r *run) writeOpening(w io.Writer, salt [32]byte, c *kernel.Command) error {
	sizes, _ := c.Layout()
	canonical := *c
	for i, o := range operandsOf(&canonical) {
		if sizes[i] > 0 {
			o.Buffer, o.Offset = kernel.Buffer(firstAlias(c, i)+1), 0
		}
	}
	head, err := binary.Append(salt[:], binary.LittleEndian, canonical)
	if err == nil {
		_, err = w.Write(head)
	}
	buf := make([]byte, copyChunk)
	for i, o := range operandsOf(c) {
		for off := uint64(0); off < sizes[i] && err == nil; off += copyChunk {
			p := buf[:min(copyChunk, sizes[i]-off)]
			if err = r.gpu.device.Read(o.Buffer, o.Offset+off, p); err == nil {
				_, err = w.Write(p)
			}
		}
	}
	return err
}

// runOpening runs the kernel call of Spec.Opening, which is untrusted. An invalid opening ends as BadModule.
func (r *run) runOpening() sandbox.Result {
	var a trace.Answer
	salt, c, err := r.loadOpening()
	if err == nil {
		err = r.openCall(&a, salt, &c, io.Discard, func() error {
			_, err := r.gpu.device.Submit([]kernel.Command{c})
			return err
		})
	}
	if errors.Is(err, kernel.ErrCommand) {
		err = badModule{err}
	} else if err != nil {
		r.abort(err)
	}
	res := r.result(err)
	res.Answer = &a
	return res
}

// loadOpening copies the operands of Spec.Opening to the device.
func (r *run) loadOpening() (salt [32]byte, c kernel.Command, err error) {
	in := r.spec.Opening
	at, err := r.rawHost.Open(in.Blob)
	if err != nil {
		return salt, c, err
	}
	from, buf, cmds := io.NewSectionReader(at, in.Offset, in.Size), make([]byte, copyChunk), []kernel.Command{{}}
	if _, err := io.ReadFull(from, buf[:min(openingHeader, in.Size)]); err != nil {
		return salt, c, err
	}
	if _, err := kernel.Decode(cmds, buf[32:openingHeader]); err != nil {
		return salt, c, err
	}
	if salt, c = [32]byte(buf), cmds[0]; openingSize(&c) != uint64(in.Size) || in.Size > trace.MaxOpening {
		return salt, c, fmt.Errorf("%w: the opening has %d bytes, want %d", kernel.ErrCommand, in.Size, openingSize(&c))
	}
	r.openDevice()
	sizes, _ := c.Layout()
	for i, o := range operandsOf(&c) {
		if j := firstAlias(&cmds[0], i); j < i {
			o.Buffer, o.Offset = operandsOf(&c)[j].Buffer, 0
		} else {
			o.Offset = 0
			if sizes[i] > 0 && err == nil {
				o.Buffer, err = r.gpu.device.Alloc(sizes[i])
			}
		}
		for off := uint64(0); off < sizes[i] && err == nil; off += copyChunk {
			p := buf[:min(copyChunk, sizes[i]-off)]
			if _, err = io.ReadFull(from, p); err == nil {
				err = r.gpu.device.Write(o.Buffer, off, p)
			}
		}
	}
	return salt, c, err
}
