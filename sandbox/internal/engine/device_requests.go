package engine

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"maps"
	"math"
	"slices"
	"strings"

	"idlemesh/gpu/kernel"
	"idlemesh/sandbox/guest"
	"idlemesh/sandbox/snapshot"
	"idlemesh/sandbox/trace"
)

// This file implements sandbox.Spec.DeviceRequests. A request is a write to buffer 0, like an ioctl, and not an import
// of its own, so that a module that makes requests still loads on a node that lacks them.

// maxRequests limits the scratch buffers of a run, and also its ranges for output files.
const maxRequests = 1 << 16

// requestState holds what a guest has requested. Snapshots include it.
type requestState struct {
	scratch  map[kernel.Buffer]bool
	appended []snapshot.Appended    // in the order of the requests
	held     map[kernel.Buffer]bool // the buffers in appended
}

func (r *run) hasRequests() bool { return r.spec.DeviceRequests && r.recorder == nil }

// request carries out one request, whose arguments start with a buffer's handle.
func (r *run) request(number uint64, args []byte) error {
	const handleSize, rangeSize = 4, 4 + 8 + 8
	le := binary.LittleEndian
	switch {
	case number == guest.MarkScratchRequest && len(args) == handleSize:
		return r.gpu.requests.markScratch(kernel.Buffer(le.Uint32(args)))
	case number == guest.AppendToOutputRequest && len(args) > rangeSize:
		from := snapshot.Appended{
			Buffer: kernel.Buffer(le.Uint32(args)), Offset: le.Uint64(args[4:]), Size: le.Uint64(args[12:]),
		}
		return r.appendToOutput(args[rangeSize:], from)
	}
	return fmt.Errorf("no device request has number %d and %d bytes of arguments", number, len(args))
}

func (s *requestState) markScratch(b kernel.Buffer) error {
	if len(s.scratch) >= maxRequests {
		return fmt.Errorf("at most %d buffers can be scratch", maxRequests)
	}
	if s.scratch == nil {
		s.scratch = map[kernel.Buffer]bool{}
	}
	s.scratch[b] = true
	return nil
}

// appendToOutput registers a range of a device buffer to be appended to a file under /out, and counts its bytes as
// moved. It fails if the file or the range does not exist.
func (r *run) appendToOutput(path []byte, from snapshot.Appended) error {
	file := r.sys.fs.outputFile(string(path[:min(len(path), maxPath+1)]))
	switch {
	case file == nil:
		return fmt.Errorf("no file %.100q under /out", path)
	case from.Size == 0 || from.Size > math.MaxUint64-from.Offset:
		return fmt.Errorf("invalid range of %d bytes at %d", from.Size, from.Offset)
	}
	// Reading the last byte validates the handle and the range.
	if err := r.gpu.device.Read(from.Buffer, from.Offset+from.Size-1, make([]byte, 1)); err != nil {
		return err
	}
	from.Inode = file.ino
	if err := r.addAppended(from); err != nil {
		return err
	}
	r.sys.moved += from.Size
	return nil
}

// addAppended charges a range to the limit on outputs, and keeps its buffer until the run ends.
func (r *run) addAppended(a snapshot.Appended) error {
	s := &r.gpu.requests
	switch {
	case len(s.appended) >= maxRequests:
		return fmt.Errorf("at most %d ranges can be appended to outputs", maxRequests)
	case a.Size > r.sys.out.left:
		why := fmt.Sprintf("the output limit of %d bytes was reached", r.spec.Limits.Output)
		r.noteLimit(why)
		return errors.New(why)
	}
	if s.held == nil {
		s.held = map[kernel.Buffer]bool{}
	}
	r.sys.out.left -= a.Size
	s.appended = append(s.appended, a)
	s.held[a.Buffer] = true
	return nil
}

// outputFile returns the file with the given absolute path under /out, or nil.
func (f *fileSystem) outputFile(path string) *node {
	rest, ok := strings.CutPrefix(path, "/out/")
	if !ok {
		return nil
	}
	n := f.out
	for name := range strings.SplitSeq(rest, "/") {
		if n = n.children[name]; n == nil {
			return nil
		}
	}
	if n.isDir() {
		return nil
	}
	return n
}

// beforeFree forgets a buffer that the guest frees. It returns an error if an output file still needs the buffer.
func (s *requestState) beforeFree(b kernel.Buffer) error {
	if s.held[b] {
		return fmt.Errorf("buffer %d is part of an output file, so it stays until the run ends", b)
	}
	delete(s.scratch, b)
	return nil
}

func (s *requestState) saveTo(state *snapshot.State) {
	state.Scratch, state.Appended = slices.Sorted(maps.Keys(s.scratch)), s.appended
}

// restoreRequests repeats the guest's device requests that a snapshot lists: its scratch buffers, and the ranges that
// it has appended to outputs.
func (r *run) restoreRequests(state snapshot.State) (err error) {
	for _, b := range state.Scratch {
		err = errors.Join(err, r.gpu.requests.markScratch(b))
	}
	for _, a := range state.Appended {
		err = errors.Join(err, r.addAppended(a))
	}
	if len(state.Scratch)+len(state.Appended) > 0 && (err != nil || state.Device == nil) {
		return fmt.Errorf("%w: invalid device requests", snapshot.ErrFormat)
	}
	return nil
}

// appendedByInode returns the ranges that follow the contents of each output file.
func (r *run) appendedByInode() map[uint64][]snapshot.Appended {
	all := map[uint64][]snapshot.Appended{}
	if r.eng.cfg.Info.Backend == kernel.Absent && !r.spec.Export { // A dry run's device holds no data.
		return all
	}
	for _, a := range r.gpu.requests.appended {
		all[a.Inode] = append(all[a.Inode], a)
	}
	return all
}

// copyAppended streams ranges from the device to w. The reads are traced like those of the guest, so that a check
// covers them in the same way.
func (r *run) copyAppended(w io.Writer, ranges []snapshot.Appended) error {
	for _, a := range ranges {
		buf := make([]byte, min(a.Size, copyChunk))
		for done := uint64(0); done < a.Size; done += copyChunk {
			p := buf[:min(copyChunk, a.Size-done)]
			err := r.life.acc.Read(a.Buffer, a.Offset+done, p)
			if err == nil {
				_, err = w.Write(p)
			}
			if err != nil {
				return err
			}
		}
	}
	return nil
}

// clearScratch zeroes the scratch buffers. A snapshot stores them as zeros, so the run that took it must continue from
// zeros too. Otherwise a module that reads stale scratch could make an honest run differ from its recomputation.
func (r *run) clearScratch() error {
	if len(r.gpu.requests.scratch) == 0 {
		return nil
	}
	for _, b := range r.gpu.device.Save().Buffers {
		if !r.gpu.requests.scratch[b.Handle] {
			continue
		}
		if err := zeroBuffer(r.gpu.device, b); err != nil {
			return err
		}
	}
	return nil
}

// A zeroingDevice is an Accelerator that may be able to zero a buffer without a transfer, as device.Session.Zero does.
type zeroingDevice interface {
	Zero(b kernel.Buffer) error
}

// zeroBuffer uploads zeros only as a last resort, because a GPU would be idle while gigabytes cross its bus.
func zeroBuffer(device Accelerator, b kernel.HeldBuffer) error {
	if device, ok := device.(zeroingDevice); ok && b.Loaded == "" {
		if err := device.Zero(b.Handle); !errors.Is(err, errors.ErrUnsupported) {
			return err
		}
	}
	zeros := make([]byte, min(b.Size, copyChunk))
	return eachChunk(kernel.Held{Buffers: []kernel.HeldBuffer{b}}, func(h kernel.Buffer, off, n uint64) error {
		return device.Write(h, off, zeros[:n])
	})
}

// repeatClear is the step of a trace between two calls of the module's step function, in a run that has scratch
// buffers. A recomputation clears them wherever the earlier run has taken a snapshot.
func (r *run) repeatClear() error {
	t := r.tracer
	if t == nil || len(r.gpu.requests.scratch) == 0 {
		return nil
	}
	t.begin()
	defer t.end()
	if !t.recomputes() {
		return nil
	}
	if _, cleared := t.recorded(trace.Clear); !cleared {
		return nil
	}
	return r.clearScratch()
}

// clearForSnapshot clears the scratch buffers, and adds that event to the step of the last repeatClear.
func (r *run) clearForSnapshot() error {
	if t := r.tracer; t != nil && !t.recomputes() && len(r.gpu.requests.scratch) > 0 {
		t.recordLate(trace.Clear, nil)
	}
	return r.clearScratch()
}
