package engine

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"

	"lukechampine.com/blake3"

	"idlemesh/gpu/kernel"
	"idlemesh/sandbox"
	"idlemesh/sandbox/trace"
)

// An opening is a salt, and then each command of one call with the contents of its operands.
const saltSize = 32

func openingSize(call []kernel.Command) uint64 {
	total := uint64(saltSize)
	for i := range call {
		sizes, _ := call[i].Layout()
		total += kernel.Size
		for _, n := range sizes {
			total += min(n, trace.MaxOpening)
		}
	}
	return total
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

// openCall fills in the answer about one kernel call, and writes the opening before the call to a writer.
func (r *run) openCall(a *trace.Answer, salt [32]byte, call []kernel.Command, to io.Writer, run func() error) error {
	before, after := blake3.New(32, nil), blake3.New(32, nil)
	err := r.writeOpening(io.MultiWriter(before, to), salt, call)
	if err == nil {
		err = run()
	}
	if err == nil {
		err = r.writeOpening(after, salt, call)
	}
	a.Kernel, a.Before, a.After = uint32(call[len(call)-1].Op), [32]byte(before.Sum(nil)), [32]byte(after.Sum(nil))
	return err
}

func (r *run) writeOpening(w io.Writer, salt [32]byte, call []kernel.Command) error {
	_, err := w.Write(salt[:])
	for i := 0; i < len(call) && err == nil; i++ {
		err = r.writeCommand(w, &call[i])
	}
	return err
}

// invertGuardFlag converts a device's command to that of an opening, or back. An opening flags the matmuls that have a
// guard, because the nodes of earlier releases compare and run the openings of the others, and know no such flag.
func invertGuardFlag(c *kernel.Command) {
	if c.Op.IsScaled() {
		c.Flags ^= kernel.Unguarded
	}
}

func (r *run) writeCommand(w io.Writer, c *kernel.Command) error {
	sizes, _ := c.Layout()
	canonical := *c
	invertGuardFlag(&canonical)
	for i, o := range operandsOf(&canonical) {
		if sizes[i] > 0 {
			o.Buffer, o.Offset = kernel.Buffer(firstAlias(c, i)+1), 0
		}
	}
	err := binary.Write(w, binary.LittleEndian, canonical)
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
	salt, call, err := r.loadOpening()
	if err == nil {
		err = r.openCall(&a, salt, call, io.Discard, func() error {
			_, err := r.gpu.device.Submit(call)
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
func (r *run) loadOpening() (salt [32]byte, call []kernel.Command, err error) {
	in := r.spec.Opening
	at, err := r.rawHost.Open(in.Blob)
	if err != nil {
		return salt, nil, err
	}
	errSize := fmt.Errorf("%w: the opening has %d bytes, which its commands do not have", kernel.ErrCommand, in.Size)
	if in.Size < saltSize || in.Size > trace.MaxOpening {
		return salt, nil, errSize
	}
	from, encoded := io.NewSectionReader(at, in.Offset, in.Size), make([]byte, kernel.Size)
	if _, err := io.ReadFull(from, salt[:]); err != nil {
		return salt, nil, err
	}
	for len(call) == 0 || call[len(call)-1].Op == kernel.Arguments {
		if openingSize(call)+kernel.Size > uint64(in.Size) || len(call) > kernel.MaxArguments {
			return salt, nil, errSize
		}
		if _, err := io.ReadFull(from, encoded); err != nil {
			return salt, nil, err
		}
		call = append(call, kernel.Command{})
		last := call[len(call)-1:]
		if _, err := kernel.Decode(last, encoded); err != nil {
			return salt, nil, err
		}
		invertGuardFlag(&last[0])
		if size := openingSize(call); size > uint64(in.Size) || last[0].Op != kernel.Arguments && size < uint64(in.Size) {
			return salt, nil, errSize
		}
		if err := r.loadOperands(&last[0], from); err != nil {
			return salt, nil, err
		}
	}
	return salt, call, nil
}

// loadOperands gives a command of an opening buffers with the contents that follow it.
func (r *run) loadOperands(c *kernel.Command, from io.Reader) (err error) {
	r.openDevice()
	original, buf := *c, make([]byte, copyChunk)
	sizes, _ := c.Layout()
	for i, o := range operandsOf(c) {
		if j := firstAlias(&original, i); j < i {
			o.Buffer, o.Offset = operandsOf(c)[j].Buffer, 0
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
	return err
}
