package opencl

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"sort"

	"idlemesh/gpu/kernel"
)

// A driver may limit one memory object to a quarter of the device's memory. A larger buffer, such as a model file, is
// therefore stored in several. Kernels need each operand in a single object, but only commands reveal where the tensors
// lie. The first cuts are thus arbitrary, and one that runs through an operand is moved to that operand's ends. This
// copies a model's tensor at most once, at its first use. The caller sees one buffer on every device, so a module's
// calls, its transcript and its bill do not depend on the limit.

// segmentSize is the distance between the first cuts. To move a cut takes memory for the operand and two segments.
const segmentSize = 64 << 20

// maxMove is the size of a move for which the memory that is not for sale has room. If a larger one finds none, the run
// may have taken it, so the device is not at fault.
const maxMove = 4 * segmentSize

// A segment is a range of a large buffer. Its own handle names the memory object that holds those bytes.
type segment struct {
	handle     kernel.Buffer
	start, end uint64
	moved      bool // It was made to hold an operand.
}

// overlapping returns the range of indices of the segments that have bytes from start to end.
func overlapping(all []segment, start, end uint64) (from, to int) {
	return sort.Search(len(all), func(i int) bool { return all[i].end > start }),
		sort.Search(len(all), func(i int) bool { return all[i].start >= end })
}

// allocSegments returns zeroed segments between the given cuts, which must be in ascending order.
func (b *Backend) allocSegments(cuts []uint64) (all []segment, err error) {
	for i, end := range cuts[1:] {
		m, err := b.allocate(end - cuts[i])
		if err != nil {
			b.freeSegments(all)
			return nil, err
		}
		all = append(all, segment{handle: b.register(m), start: cuts[i], end: end})
	}
	return all, nil
}

func (b *Backend) allocLarge(size uint64) (m buffer, err error) {
	var cuts []uint64
	for at := uint64(0); at < size; at += min(segmentSize, b.device.maxObject) {
		cuts = append(cuts, at)
	}
	m.segments, err = b.allocSegments(append(cuts, size))
	return m, err
}

func (b *Backend) freeSegments(all []segment) {
	for _, s := range all {
		b.Free(s.handle)
	}
}

// eachObject calls transfer for each part of p that lies in one memory object, if p is placed at off in a buffer.
func (b *Backend) eachObject(
	h kernel.Buffer, off uint64, p []byte, transfer func(uintptr, uint64, []byte) status,
) status {
	if m := b.lookup(h); m.segments == nil {
		return transfer(m.mem, off, p)
	}
	b.running.Lock() // Another session's launch could move the cuts of shared weights.
	defer b.running.Unlock()
	all, end := b.lookup(h).segments, off+uint64(len(p))
	from, to := overlapping(all, off, end)
	for _, seg := range all[from:to] {
		lo, hi := max(off, seg.start), min(end, seg.end)
		if s := transfer(b.lookup(seg.handle).mem, lo-seg.start, p[lo-off:hi-off]); s != success {
			return s
		}
	}
	return success
}

// place moves cuts until each operand of the first few commands lies in one segment. It returns at least one of the
// commands, with those segments as their buffers. The result is valid until the next call. The caller holds b.running.
func (b *Backend) place(cmds []kernel.Command) ([]kernel.Command, error) {
	spans := b.largeSpans(cmds)
	if len(spans) == 0 {
		return cmds, nil
	}
	for _, s := range spans {
		if s.End-s.Start <= b.device.maxObject {
			continue
		}
		if len(cmds) > 1 { // The operands may fit one at a time.
			return b.place(cmds[:len(cmds)/2])
		}
		return nil, fmt.Errorf("an operand of %s: %w", kernel.Find(cmds[0].Op).Name, b.tooLarge(s.End-s.Start))
	}
	for _, s := range spans {
		if err := b.isolate(s); err != nil {
			return nil, fmt.Errorf("move a tensor into one memory object: %w", err)
		}
	}
	b.placed = append(b.placed[:0], cmds...)
	for i := range b.placed {
		for _, o := range operands(&b.placed[i]) {
			if all := b.lookup(o.Buffer).segments; all != nil {
				at, _ := overlapping(all, o.Offset, o.Offset)
				o.Buffer, o.Offset = all[at].handle, o.Offset-all[at].start
			}
		}
	}
	return b.placed, nil
}

func operands(c *kernel.Command) [4]*kernel.Operand {
	return [4]*kernel.Operand{&c.Dst, &c.A, &c.B, &c.C}
}

// largeSpans returns the ranges of large buffers that cmds use. It merges those that overlap.
func (b *Backend) largeSpans(cmds []kernel.Command) []kernel.Span {
	b.spans = b.spans[:0]
	for i := range cmds {
		for j, o := range operands(&cmds[i]) {
			if b.lookup(o.Buffer).segments != nil {
				b.spans = append(b.spans, b.checker.Spans(&cmds[i])[j])
			}
		}
	}
	slices.SortFunc(b.spans, func(s, t kernel.Span) int {
		return cmp.Or(cmp.Compare(s.Buffer, t.Buffer), cmp.Compare(s.Start, t.Start))
	})
	merged := b.spans[:0]
	for _, s := range b.spans {
		if i := len(merged) - 1; i >= 0 && merged[i].Buffer == s.Buffer && s.Start < merged[i].End {
			merged[i].End = max(merged[i].End, s.End)
		} else {
			merged = append(merged, s)
		}
	}
	return merged
}

// isolate puts a span into a new segment, unless it lies within one. It adds no cut outside the span.
func (b *Backend) isolate(span kernel.Span) error {
	all := b.lookup(span.Buffer).segments
	from, to := overlapping(all, span.Start, span.End)
	if to-from == 1 {
		return nil
	}
	old := all[from:to]
	start, end := old[0].start, all[to-1].end
	// An operand that grows, or two that overlap, would move a tight cut at every use. Their segments are joined instead.
	if slices.ContainsFunc(old, func(s segment) bool { return s.moved }) && end-start <= b.device.maxObject {
		span.Start, span.End = start, end
	}
	fresh, err := b.allocSegments(slices.Compact([]uint64{start, span.Start, span.End, end}))
	if errors.Is(err, ErrMemory) && end-start > maxMove {
		return fmt.Errorf("%w: it needs %d bytes of free memory", ErrTooLarge, end-start)
	} else if err != nil {
		return err
	}
	own, _ := overlapping(fresh, span.Start, span.End)
	fresh[own].moved = true
	s := success
	for _, dst := range fresh {
		for _, src := range old {
			if lo, hi := max(src.start, dst.start), min(src.end, dst.end); lo < hi && s == success {
				s = call(b.cl.enqueueCopyBuffer, b.queue, b.lookup(src.handle).mem, b.lookup(dst.handle).mem,
					uintptr(lo-src.start), uintptr(lo-dst.start), uintptr(hi-lo), 0, 0, 0)
			}
		}
	}
	if err := b.check("copy", b.finish(s)); err != nil {
		b.freeSegments(fresh)
		return err
	}
	b.mu.Lock()
	b.buffers[span.Buffer].segments = slices.Concat(all[:from], fresh, all[to:])
	b.mu.Unlock()
	b.freeSegments(old)
	return nil
}
