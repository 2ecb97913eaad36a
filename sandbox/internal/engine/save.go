package engine

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/tetratelabs/wazero/api"
	"github.com/tetratelabs/wazero/experimental"

	"idlemesh/gpu/kernel"
	"idlemesh/sandbox"
	"idlemesh/sandbox/snapshot"
	"idlemesh/sandbox/trace"
	"idlemesh/sandbox/wasmbin"
)

// errLater means that a snapshot is not possible right now, but may become possible after a later step.
var errLater = errors.New("cannot take a snapshot at this step")

// takeSnapshot writes a snapshot. If snapshots are impossible for this run, it reports the reason once.
func (r *run) takeSnapshot(ctx context.Context, m *module, g api.Module) error {
	s := r.task.save
	began, err := time.Now(), error(nil)
	var traced *trace.State
	if s.why == "" {
		traced, err = r.writeSnapshot(ctx, m, g)
	}
	switch {
	case errors.Is(err, errLater):
		return nil
	case errors.Is(err, snapshot.ErrFull):
		s.disable(fmt.Sprintf("the snapshot would be larger than %d MiB, which is this node's limit",
			r.spec.SnapshotLimit()>>20))
	case err != nil:
		return r.abort(err)
	}
	if s.why != "" {
		s.reported = true
		r.rawHost.Event(sandbox.Event{Kind: sandbox.Saved, Text: s.why})
		return nil
	}
	s.took, s.next = time.Since(began), r.busy()+s.every
	if r.hasLargeState() {
		s.next = max(s.next, r.busy()+workPerSave*uint64(s.took))
	}
	used := r.usage()
	s.fuel = used.Fuel
	saved := sandbox.Event{Kind: sandbox.Saved, Used: &used}
	if d := r.task.durable; d != nil {
		d.isChanged, d.received, d.savedAt = false, 0, time.Now()
		used = r.sinceResume(used)
		saved.Done, saved.Trace = d.calls, traced
	}
	r.rawHost.Event(saved)
	return nil
}

// A run with more than largeState bytes of live device memory works workPerSave times as long as its last snapshot took
// before it takes the next.
const (
	largeState  = 256 << 20
	workPerSave = 20
)

// hasLargeState reports whether the device buffers that a snapshot has to hold exceed largeState.
func (r *run) hasLargeState() bool {
	if r.life.acc == nil {
		return false
	}
	var sum uint64
	for _, b := range r.gpu.device.Save().Buffers {
		if b.Loaded == "" && !r.gpu.requests.scratch[b.Handle] {
			sum += b.Size
		}
	}
	return sum > largeState
}

// writeSnapshot writes the run's state to the output sandbox.Snapshot. For a durable service it also ends the current
// part of the trace, and returns the trace's state there. For any other module that result is nil.
func (r *run) writeSnapshot(ctx context.Context, m *module, g api.Module) (traced *trace.State, _ error) {
	if r.recorder != nil {
		if err := r.recorder.w.Flush(); err != nil {
			return nil, err
		}
	}
	// The events that were just written may have exceeded what a snapshot can hold.
	if err := r.clearForSnapshot(); err != nil || r.task.save.why != "" {
		return nil, err
	}
	s, files, err := r.state(ctx, m, g)
	if err != nil {
		return nil, err
	}
	if r.task.durable != nil && s.Trace != nil {
		s.Trace.Size, s.Trace.Cut = 0, false
	}
	out, err := r.rawHost.Create(sandbox.Snapshot)
	if err != nil {
		return nil, err
	}
	w, err := snapshot.NewLimitedWriter(out, s, r.spec.SnapshotLimit())
	if err == nil {
		err = r.writeContents(w, g, s, files)
	}
	if err == nil {
		err = w.Flush()
	}
	if err = errors.Join(err, out.Close()); err != nil || r.task.durable == nil {
		return nil, err
	}
	return r.tracer.endTracePart(), nil
}

// state returns the run's snapshot State. It also returns the file system nodes that hold the file contents, in the
// same order as State.Files.
func (r *run) state(ctx context.Context, m *module, g api.Module) (snapshot.State, []*node, error) {
	s, files, err := r.guestState(ctx, m, g)
	s.Log = r.task.save.log
	if d := r.task.durable; d != nil {
		r.task.save.streams[snapshot.RepliesStream] = snapshot.EncodeReplies(d.replies)
	}
	for _, name := range slices.Sorted(maps.Keys(r.task.save.streams)) {
		s.Streams = append(s.Streams, snapshot.Stream{Name: name, Size: uint64(len(r.task.save.streams[name]))})
	}
	return s, files, err
}

// guestState returns the run's snapshot State without its streams and its log. It also returns the file system nodes
// that hold the file contents, in the same order as State.Files.
func (r *run) guestState(ctx context.Context, m *module, g api.Module) (s snapshot.State, files []*node, err error) {
	s = snapshot.State{Ran: r.eng.cfg.Ran, Module: m.hash, Fuel: r.fuel.used(), Slept: r.sys.slept, Globals: globals(g),
		Full:    r.events.log.full,
		Metrics: r.events.metrics, Refusal: r.gpu.lastError, Asked: r.mem.failedSize, Inode: r.sys.fs.next,
		Trace: r.tracer.save()}
	if d := r.task.durable; d != nil {
		s.Calls, s.Replies = d.calls, snapshot.HashReplies(snapshot.EncodeReplies(d.replies))
	}
	// Save the list of cached input blocks. Without it, the resumed run would reread them and its transcript would
	// have extra events.
	if r.recorder != nil {
		s.Cached = r.sys.fs.cache.parts()
	}
	if s.Random, err = r.sys.random.MarshalBinary(); err != nil {
		return s, nil, err
	}
	if mem := g.Memory(); mem != nil {
		if s.Memory = r.mem.held(); s.Memory > math.MaxUint32 {
			return s, nil, snapshot.ErrFull
		}
	}
	var unlinked []*node
	s.Open, unlinked = r.sys.fs.saveDescriptors()
	s.Files, files = r.sys.fs.list(unlinked)
	if r.life.acc != nil {
		held := r.gpu.device.Save()
		if r.life.stopping.Load() { // A stop frees the buffers, so the list may lack them.
			return s, nil, errLater
		}
		s.Device, s.Selected = &held, r.gpu.selected
		r.gpu.requests.saveTo(&s)
	}
	r.life.mu.Lock()
	defer r.life.mu.Unlock()
	s.Short = r.life.limitHit
	return s, files, nil
}

// globals lists the guest's mutable globals.
func globals(g api.Module) (all []uint64) {
	for x := range eachGlobal(g) {
		all = append(all, x.Get())
	}
	return all
}

func eachGlobal(g api.Module) func(func(api.MutableGlobal) bool) {
	return func(yield func(api.MutableGlobal) bool) {
		in, ok := g.(experimental.InternalModule)
		if !ok {
			panic("wazero does not expose module globals")
		}
		for i := range in.NumGlobal() {
			if x, ok := g.ExportedGlobal(fmt.Sprint(wasmbin.GlobalPrefix, i)).(api.MutableGlobal); ok && !yield(x) {
				return
			}
		}
	}
}

// copyChunk is the buffer size in bytes for copying device buffers.
const copyChunk = 1 << 20

func (r *run) writeContents(w io.Writer, g api.Module, s snapshot.State, files []*node) error {
	if err := writeMemory(w, g, s.Memory); err != nil {
		return err
	}
	for _, x := range s.Streams {
		if _, err := w.Write(r.task.save.streams[x.Name]); err != nil {
			return err
		}
	}
	if err := writeFiles(w, files); err != nil {
		return err
	}
	zeros := make([]byte, copyChunk)
	return r.writeBuffers(w, s.Device, func(n uint64) error {
		_, err := w.Write(zeros[:n])
		return err
	})
}

func writeMemory(w io.Writer, g api.Module, size uint64) error {
	if size == 0 {
		return nil
	}
	b, ok := g.Memory().Read(0, uint32(size))
	if !ok {
		return errors.New("the guest's memory is smaller than its reported size")
	}
	_, err := w.Write(b)
	return err
}

func writeFiles(w io.Writer, files []*node) error {
	for _, f := range files {
		if err := f.copyTo(w); err != nil {
			return err
		}
	}
	return nil
}

// writeBuffers writes the writable buffers of a device, which may be nil. For each chunk of a scratch buffer, it passes
// the size to the callback instead.
func (r *run) writeBuffers(w io.Writer, held *kernel.Held, scratch func(n uint64) error) error {
	if held == nil {
		return nil
	}
	buf := make([]byte, copyChunk)
	return eachChunk(*held, func(b kernel.Buffer, off, n uint64) error {
		if r.gpu.requests.scratch[b] {
			return scratch(n)
		}
		err := r.gpu.device.Read(b, off, buf[:n])
		if err == nil {
			_, err = w.Write(buf[:n])
		}
		return err
	})
}

// eachChunk calls f for each chunk of every writable device buffer.
func eachChunk(h kernel.Held, f func(b kernel.Buffer, off, n uint64) error) error {
	for _, b := range h.Buffers {
		for off := uint64(0); off < b.Size && b.Loaded == ""; off += copyChunk {
			if err := f(b.Handle, off, min(copyChunk, b.Size-off)); err != nil {
				return err
			}
		}
	}
	return nil
}
