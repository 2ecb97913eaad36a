package engine

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"

	"idlemesh/gpu/kernel"
	"idlemesh/sandbox"
	"idlemesh/sandbox/snapshot"
)

var errCannotCompute = errors.New(sandbox.WriteOutputs + " has no device here, so it can only read and free buffers")

// A savedDevice is the Accelerator of an export. A buffer stays in the snapshot, or in its input, until a command or a
// write needs it on the real device. A machine with little memory can therefore export a run of any size, and fetches
// only the inputs that it uses.
type savedDevice struct {
	real     Accelerator
	computes bool // The real device executes kernels, and does not merely meter them.
	host     sandbox.Host
	held     kernel.Held // with the last handle and event that the guest has got
	buffers  map[kernel.Buffer]*savedBuffer

	snapshot *io.SectionReader
	chunk    []byte // the chunk that was read last
	chunkAt  int64  // its offset in the snapshot
}

type savedBuffer struct {
	kernel.HeldBuffer
	chunks []int64       // offsets in the snapshot
	real   kernel.Buffer // zero until the buffer is on the real device
}

// openSavedDevice makes the device buffers that come next in a snapshot the run's device.
func (r *run) openSavedDevice(in *snapshot.Reader, h kernel.Held) error {
	at, err := r.rawHost.Open(r.spec.Resume.Blob)
	if err != nil {
		return err
	}
	d := &savedDevice{
		real: r.eng.open(0, kernel.Reference{}), computes: r.eng.cfg.Info.Backend != kernel.Absent, host: r.rawHost,
		held: h, buffers: map[kernel.Buffer]*savedBuffer{},
		snapshot: io.NewSectionReader(at, r.spec.Resume.Offset, r.spec.Resume.Size), chunk: make([]byte, copyChunk),
	}
	r.gpu.device = d
	r.life.mu.Lock()
	r.life.acc = d
	r.life.mu.Unlock()
	for _, b := range h.Buffers {
		if d.buffers[b.Handle] != nil {
			return fmt.Errorf("%w: buffer %d is listed twice", snapshot.ErrFormat, b.Handle)
		}
		d.buffers[b.Handle] = &savedBuffer{HeldBuffer: b}
	}
	return eachChunk(h, func(handle kernel.Buffer, _, n uint64) error {
		b := d.buffers[handle]
		b.chunks = append(b.chunks, in.Offset())
		_, err := in.Read(d.chunk[:n])
		return err
	})
}

func (d *savedDevice) find(handle kernel.Buffer) (*savedBuffer, error) {
	if b := d.buffers[handle]; b != nil {
		return b, nil
	}
	return nil, fmt.Errorf("no buffer has the handle %d", handle)
}

// Read implements Accelerator.
func (d *savedDevice) Read(handle kernel.Buffer, off uint64, p []byte) error {
	switch b, err := d.find(handle); {
	case err != nil:
		return err
	case off > b.Size || uint64(len(p)) > b.Size-off:
		return fmt.Errorf("%d bytes at %d lie outside of a buffer of %d", len(p), off, b.Size)
	case b.real != 0:
		return d.real.Read(b.real, off, p)
	case b.Loaded != "":
		return readLoaded(d.host, b.Loaded, off, p)
	default:
		return d.readSnapshot(b, off, p)
	}
}

// readSnapshot fills p from a buffer that is still in the snapshot, starting at off. It caches the last chunk it read.
func (d *savedDevice) readSnapshot(b *savedBuffer, off uint64, p []byte) error {
	for len(p) > 0 {
		i := off / copyChunk
		chunk := d.chunk[:min(copyChunk, b.Size-i*copyChunk)]
		if at := b.chunks[i]; at != d.chunkAt {
			d.chunkAt = 0
			if _, err := snapshot.ContentsAt(d.snapshot, at).Read(chunk); err != nil {
				return err
			}
			d.chunkAt = at
		}
		n := copy(p, chunk[off%copyChunk:])
		p, off = p[n:], off+uint64(n)
	}
	return nil
}

// onDevice returns a buffer's handle on the real device, after copying it there if necessary.
func (d *savedDevice) onDevice(handle kernel.Buffer) (kernel.Buffer, error) {
	b, err := d.find(handle)
	switch {
	case err != nil:
		return 0, err
	case !d.computes:
		return 0, errCannotCompute
	case b.real != 0:
	case b.Loaded != "":
		b.real, err = d.real.Load(b.Loaded, b.Size, func(off uint64, p []byte) error {
			return readLoaded(d.host, b.Loaded, off, p)
		})
	default:
		b.real, err = d.copyToDevice(b)
	}
	return b.real, err
}

// copyToDevice allocates a buffer on the real device, and fills it from the snapshot.
func (d *savedDevice) copyToDevice(b *savedBuffer) (kernel.Buffer, error) {
	copied, err := d.real.Alloc(b.Size)
	if err != nil {
		return 0, err
	}
	buf := make([]byte, min(copyChunk, b.Size))
	for off := uint64(0); off < b.Size && err == nil; off += copyChunk {
		p := buf[:min(copyChunk, b.Size-off)]
		if err = d.readSnapshot(b, off, p); err == nil {
			err = d.real.Write(copied, off, p)
		}
	}
	if err != nil {
		return 0, errors.Join(err, d.real.Free(copied))
	}
	return copied, nil
}

// add gives the guest a handle for a new buffer.
func (d *savedDevice) add(b *savedBuffer) kernel.Buffer {
	d.held.Last++
	for d.held.Last == 0 || d.buffers[d.held.Last] != nil { // The handles of several devices have gaps between them.
		d.held.Last++
	}
	b.Handle, d.buffers[d.held.Last] = d.held.Last, b
	return b.Handle
}

// Alloc implements Accelerator.
func (d *savedDevice) Alloc(size uint64) (kernel.Buffer, error) {
	if !d.computes {
		return 0, errCannotCompute
	}
	b, err := d.real.Alloc(size)
	if err != nil {
		return 0, err
	}
	return d.add(&savedBuffer{Size: size, real: b}), nil
}

// Load implements Accelerator. The name says where the contents are, so they are read only when they are needed.
func (d *savedDevice) Load(name string, size uint64, _ func(uint64, []byte) error) (kernel.Buffer, error) {
	const maxBuffers = 1 << 17
	if size == 0 || len(d.buffers) >= maxBuffers {
		return 0, fmt.Errorf("a buffer has at least one byte, and there are at most %d", maxBuffers)
	}
	return d.add(&savedBuffer{Size: size, Loaded: name}), nil
}

// Free implements Accelerator.
func (d *savedDevice) Free(handle kernel.Buffer) error {
	b, err := d.find(handle)
	delete(d.buffers, handle)
	if err != nil || b.real == 0 {
		return err
	}
	return d.real.Free(b.real)
}

// Write implements Accelerator.
func (d *savedDevice) Write(handle kernel.Buffer, off uint64, p []byte) error {
	b, err := d.onDevice(handle)
	if err != nil {
		return err
	}
	return d.real.Write(b, off, p)
}

// Submit implements Accelerator.
func (d *savedDevice) Submit(cmds []kernel.Command) (_ kernel.Event, err error) {
	cmds = slices.Clone(cmds)
	for i := range cmds {
		for _, o := range operandsOf(&cmds[i]) {
			if o.Buffer != 0 && err == nil {
				o.Buffer, err = d.onDevice(o.Buffer)
			}
		}
	}
	if err != nil {
		return 0, fmt.Errorf("submit: %w", err)
	}
	if _, err := d.real.Submit(cmds); err != nil {
		return 0, err
	}
	d.held.Event++
	return d.held.Event, nil
}

// Wait implements Accelerator. A read waits for the commands, and reports their failure.
func (*savedDevice) Wait(context.Context, kernel.Event) error { return nil }

// Spent implements Accelerator. Nobody pays for an export.
func (*savedDevice) Spent() kernel.Spent { return kernel.Spent{} }

// Save implements Accelerator. An export takes no snapshots, so the result lacks the buffers that it has added.
func (d *savedDevice) Save() kernel.Held { return d.held }

// Restore implements Accelerator.
func (*savedDevice) Restore(kernel.Held, func(string, uint64, []byte) error) error {
	return errors.ErrUnsupported
}

// Close implements Accelerator.
func (d *savedDevice) Close() error { return d.real.Close() }
