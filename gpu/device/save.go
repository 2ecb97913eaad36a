package device

import (
	"cmp"
	"fmt"
	"slices"

	"idlemesh/gpu/kernel"
)

// Save returns the session's buffer handles, buffer sizes and usage counters, for a snapshot of the run. It omits
// buffer contents, which the caller gets with Read. All submitted commands have finished by the time it returns.
func (s *Session) Save() kernel.Held {
	s.mu.Lock()
	defer s.mu.Unlock()
	_ = s.d.await(&s.share, allEvents) // Read reports a failure.
	h := kernel.Held{Last: s.last, Event: s.event, Picos: s.picos, FLOP: s.spent.FLOP, Bytes: s.spent.Bytes,
		Relaxed: s.spent.Relaxed}
	for b, buf := range s.bufs {
		x := kernel.HeldBuffer{Handle: b, Size: buf.size}
		if buf.w != nil {
			x.Loaded = buf.w.name
		}
		h.Buffers = append(h.Buffers, x)
	}
	slices.SortFunc(h.Buffers, func(a, b kernel.HeldBuffer) int { return cmp.Compare(a.Handle, b.Handle) })
	return h
}

// Restore recreates the buffers and usage counters that Save returned. The session must be new. Buffers keep their
// handles and count against this session's memory quota. Writable buffers start zeroed. The fill callback supplies
// the contents of read-only buffers, chunk by chunk.
func (s *Session) Restore(h kernel.Held, fill func(name string, off uint64, p []byte) error) error {
	for _, b := range h.Buffers {
		s.mu.Lock()
		if b.Handle <= s.last || b.Handle > h.Last {
			s.mu.Unlock()
			return fmt.Errorf("restore: %w: handle %d", ErrBuffer, b.Handle)
		}
		s.last = b.Handle - 1
		s.mu.Unlock()
		var err error
		if b.Loaded == "" {
			_, err = s.Alloc(b.Size)
		} else {
			_, err = s.Load(b.Loaded, b.Size, func(off uint64, p []byte) error { return fill(b.Loaded, off, p) })
		}
		if err != nil {
			return fmt.Errorf("restore: %w", err)
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.last, s.event, s.picos = h.Last, h.Event, h.Picos
	s.spent.FLOP, s.spent.Bytes, s.spent.Relaxed = h.FLOP, h.Bytes, h.Relaxed
	return nil
}
