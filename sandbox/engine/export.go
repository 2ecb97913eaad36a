package engine

import (
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/tetratelabs/wazero/api"

	"idlemesh/gpu/kernel"
	"idlemesh/sandbox"
	"idlemesh/sandbox/snapshot"
)

// writeOutputs implements sandbox.Spec.Export for a run that has been restored.
func (r *run) writeOutputs(ctx context.Context, g api.Module) error {
	f := g.ExportedFunction(sandbox.WriteOutputs)
	if f == nil {
		return nil
	}
	if len(f.Definition().ParamTypes()) > 0 {
		return badModule{fmt.Errorf("the module's %s function must take no parameters", sandbox.WriteOutputs)}
	}
	_, err := f.Call(ctx)
	return err
}

var errExportOnly = errors.New(sandbox.WriteOutputs + " can only read and free the buffers that the module allocated")

// A savedDevice is an Accelerator that reads its buffers from a snapshot when they are needed. A machine without a GPU
// can therefore export a run of any size.
type savedDevice struct {
	snapshot *io.SectionReader
	held     kernel.Held
	buffers  map[kernel.Buffer]savedBuffer

	chunk   []byte // the chunk that was read last
	chunkAt int64  // its offset in the snapshot
}

type savedBuffer struct {
	size   uint64
	chunks []int64 // offsets in the snapshot
}

// openSavedDevice makes the device buffers that come next in a snapshot the run's device.
func (r *run) openSavedDevice(in *snapshot.Reader, h kernel.Held) error {
	at, err := r.rawHost.Open(r.spec.Resume.Blob)
	if err != nil {
		return err
	}
	d := &savedDevice{
		snapshot: io.NewSectionReader(at, r.spec.Resume.Offset, r.spec.Resume.Size), held: h,
		buffers: map[kernel.Buffer]savedBuffer{}, chunk: make([]byte, copyChunk),
	}
	r.gpu.device = d
	r.life.mu.Lock()
	r.life.acc = d
	r.life.mu.Unlock()
	return eachChunk(h, func(handle kernel.Buffer, off, n uint64) error {
		b := d.buffers[handle]
		if off != b.size {
			return fmt.Errorf("%w: buffer %d is listed twice", snapshot.ErrFormat, handle)
		}
		d.buffers[handle] = savedBuffer{off + n, append(b.chunks, in.Offset())}
		_, err := in.Read(d.chunk[:n])
		return err
	})
}

// Read implements Accelerator.
func (d *savedDevice) Read(handle kernel.Buffer, off uint64, p []byte) error {
	b, ok := d.buffers[handle]
	if !ok {
		return errExportOnly
	}
	if off > b.size || uint64(len(p)) > b.size-off {
		return fmt.Errorf("%d bytes at %d lie outside of a buffer of %d", len(p), off, b.size)
	}
	for len(p) > 0 {
		i := off / copyChunk
		chunk := d.chunk[:min(copyChunk, b.size-i*copyChunk)]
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

// Free implements Accelerator.
func (d *savedDevice) Free(b kernel.Buffer) error {
	delete(d.buffers, b)
	return nil
}

// Alloc implements Accelerator.
func (*savedDevice) Alloc(uint64) (kernel.Buffer, error) { return 0, errExportOnly }

// Load implements Accelerator.
func (*savedDevice) Load(string, uint64, func(uint64, []byte) error) (kernel.Buffer, error) {
	return 0, errExportOnly
}

// Write implements Accelerator.
func (*savedDevice) Write(kernel.Buffer, uint64, []byte) error { return errExportOnly }

// Submit implements Accelerator.
func (*savedDevice) Submit([]kernel.Command) (kernel.Event, error) { return 0, errExportOnly }

// Wait implements Accelerator. All work had finished when the snapshot was taken.
func (*savedDevice) Wait(context.Context, kernel.Event) error { return nil }

// Spent implements Accelerator.
func (*savedDevice) Spent() kernel.Spent { return kernel.Spent{} }

// Save implements Accelerator.
func (d *savedDevice) Save() kernel.Held { return d.held }

// Restore implements Accelerator.
func (*savedDevice) Restore(kernel.Held, func(string, uint64, []byte) error) error {
	return errExportOnly
}

// Close implements Accelerator.
func (*savedDevice) Close() error { return nil }
