package engine

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"

	"github.com/tetratelabs/wazero/api"

	"idlemesh/gpu/kernel"
	"idlemesh/sandbox"
	"idlemesh/sandbox/snapshot"
	"idlemesh/sandbox/trace"
)

// restore loads a snapshot into a new instance that has not run any code. Output from before the snapshot is written
// again, so consumers need not know that the run started elsewhere.
func (r *run) restore(ctx context.Context, m *module, g api.Module) error {
	at, err := r.rawHost.Open(r.spec.Resume.Blob)
	if err != nil {
		return err
	}
	in, s, err := snapshot.NewReader(io.NewSectionReader(at, r.spec.Resume.Offset, r.spec.Resume.Size))
	if err != nil {
		return err
	}
	switch {
	case s.Module != m.hash:
		return fmt.Errorf("%w of this module; it was taken from module %x", snapshot.ErrFormat, s.Module)
	// Every release that commits to its states counts fuel alike, and an export need not count it as the provider did.
	case !r.tracer.commits() && s.Ran != r.eng.cfg.Ran && !r.spec.Export:
		return fmt.Errorf("the snapshot was taken by %s, but this node runs %s", s.Ran, r.eng.cfg.Ran)
	case s.Guest > 0:
		return fmt.Errorf("%w: the file is a checkpoint that the module wrote itself", snapshot.ErrFormat)
	case m.noSnapshot != "":
		return errors.New(m.noSnapshot)
	case r.tracer != nil && s.Trace == nil:
		return fmt.Errorf("%w of a traced run: it holds no trace", snapshot.ErrFormat)
	case r.tracer != nil:
		r.tracer.committed = *s.Trace
	}
	r.fuel.resume(s.Fuel)
	if d := r.task.durable; d != nil {
		d.calls = s.Calls
		if r.tracer != nil { // Only commitToEnd may set this, or a forged snapshot could vouch for the next one.
			r.tracer.committed.Committed = trace.Commitment{}
		}
	}
	r.sys.slept, r.events.metrics, r.gpu.lastError, r.life.limitHit, r.mem.failedSize = s.Slept, s.Metrics,
		s.Refusal, s.Short, s.Asked
	if r.events.metrics == nil {
		r.events.metrics = map[string]float64{}
	}
	r.sys.random = &rand.ChaCha8{}
	if err := r.sys.random.UnmarshalBinary(s.Random); err != nil {
		return err
	}
	if err := r.restoreContents(in, g, s); err != nil {
		return err
	}
	if err := r.restoreRequests(s); err != nil {
		return err
	}
	if r.tracer.startsAtCommitment() {
		if err := r.resumeAtCommitment(); err != nil {
			return err
		}
	}
	r.sys.moved = 0 // The bytes restored here were already charged before the snapshot.
	r.fuel.used()   // Update the cached fuel count, which r.usage reports.
	r.task.before = r.usage()
	if r.task.save != nil {
		r.task.save.next = r.busy() + r.task.save.every
	}
	return in.End()
}

// restoreContents restores memory, streams, files and device buffers, in snapshot order.
func (r *run) restoreContents(in *snapshot.Reader, g api.Module, s snapshot.State) error {
	if err := r.grow(g, s.Memory); err != nil {
		return err
	}
	files, byInode, err := r.sys.fs.restoreTree(s.Files, s.Inode)
	if err == nil {
		err = r.sys.fs.restoreDescriptors(s.Open, byInode)
	}
	if err == nil {
		err = r.restoreMemory(in, g, s)
	}
	if err == nil {
		err = r.restoreOutputs(in, s)
	}
	for i, n := range files {
		if err == nil {
			err = n.copyFrom(in, s.Files[i].Size)
			n.atime, n.mtime = s.Files[i].Accessed, s.Files[i].Changed
		}
	}
	if err == nil && !r.spec.Export && !r.tracer.recomputes() {
		err = r.sys.fs.cache.refill(r.rawHost, s.Cached)
	}
	switch {
	case err != nil || s.Device == nil:
		return err
	case r.spec.Export:
		return r.openSavedDevice(in, *s.Device)
	}
	return errors.Join(r.restoreDevice(in, *s.Device), r.selectDevice(s.Selected))
}

func (r *run) grow(g api.Module, size uint64) error {
	if size == 0 {
		return nil
	}
	mem := g.Memory()
	if mem == nil || size < r.mem.held() || size%page != 0 {
		return fmt.Errorf("%w: invalid memory size of %d bytes", snapshot.ErrFormat, size)
	}
	if _, ok := mem.Grow(uint32((size - r.mem.held()) / page)); !ok {
		return errors.New(r.mem.growError())
	}
	return nil
}

func (r *run) restoreMemory(in *snapshot.Reader, g api.Module, s snapshot.State) error {
	if s.Memory > 0 {
		b, ok := g.Memory().Read(0, uint32(s.Memory))
		if !ok {
			return fmt.Errorf("%w: cannot restore %d bytes of memory", snapshot.ErrFormat, s.Memory)
		}
		if _, err := in.Read(b); err != nil {
			return err
		}
	}
	i := 0
	for x := range eachGlobal(g) {
		if i < len(s.Globals) {
			x.Set(s.Globals[i])
		}
		i++
	}
	if i != len(s.Globals) {
		return fmt.Errorf("%w: it has %d globals, but the module has %d", snapshot.ErrFormat, len(s.Globals), i)
	}
	return nil
}

// restoreOutputs writes the streams and log lines from before the snapshot again.
func (r *run) restoreOutputs(in *snapshot.Reader, s snapshot.State) error {
	total := uint64(0)
	for _, x := range s.Streams {
		if total += x.Size; x.Size > maxKept || total > maxKept {
			return fmt.Errorf("%w: its saved output streams are too large (%d bytes)", snapshot.ErrFormat, total)
		}
		b := make([]byte, x.Size)
		if _, err := in.Read(b); err != nil {
			return err
		}
		var err error
		switch {
		case x.Name == "stdout":
			_, err = r.sys.out.stdout.Write(b)
		case x.Name == "stderr":
			_, err = r.sys.out.stderr.Write(b)
		case x.Name == snapshot.RepliesStream && r.task.durable != nil:
			r.task.durable.replies, err = snapshot.DecodeReplies(b, s)
		case x.Name == sandbox.Transcript && r.recorder != nil:
			err = r.recorder.resume(b)
		case x.Name == sandbox.Events && r.tracer != nil:
			r.tracer.resumeEvents(b)
		case x.Name == sandbox.Transcript && r.tracer != nil: // A check records no transcript, even if its job does.
		case r.spec.Export && (x.Name == sandbox.Transcript || x.Name == sandbox.Events):
		default:
			err = fmt.Errorf("%w: unknown stream %.20q", snapshot.ErrFormat, x.Name)
		}
		if err != nil {
			return err
		}
	}
	if r.recorder != nil && r.recorder.w == nil {
		return fmt.Errorf("%w of a recorded run: it holds no transcript state", snapshot.ErrFormat)
	}
	for _, l := range s.Log {
		if r.events.log.count(sandbox.Level(l.Level), l.Text) {
			r.events.log.emit(sandbox.Level(l.Level), l.Text)
		}
	}
	r.events.log.full = s.Full
	return nil
}

// restoreDevice recreates the run's device buffers and their contents.
func (r *run) restoreDevice(in *snapshot.Reader, h kernel.Held) error {
	r.openDevice()
	err := r.gpu.device.Restore(h, func(name string, off uint64, p []byte) error {
		return readLoaded(r.rawHost, name, off, p)
	})
	if err != nil {
		return err
	}
	buf := make([]byte, copyChunk)
	return eachChunk(h, func(b kernel.Buffer, off, n uint64) error {
		nonZero, err := in.Read(buf[:n])
		if err == nil && nonZero {
			err = r.gpu.device.Write(b, off, buf[:n])
		}
		return err
	})
}

// readLoaded reads from the range of an input that a read-only buffer is named after.
func readLoaded(h sandbox.Host, name string, off uint64, p []byte) error {
	var x sandbox.Input
	if _, err := fmt.Sscanf(name, loadedNameFormat, &x.Blob, &x.Offset, &x.Size); err != nil {
		return fmt.Errorf("%w: a buffer %.60q: %w", snapshot.ErrFormat, name, err)
	}
	from, err := h.Open(x.Blob)
	if err != nil {
		return err
	}
	return readFull(from, p, x.Offset+int64(off))
}
