package machine

import (
	"cmp"
	"slices"

	"idlemesh/gpu/internal/runner/abort"
	"idlemesh/gpu/kernel"
)

const (
	alignment = 256 // bytes; suits both cache lines and coalesced GPU loads
	minChunk  = 4 << 20
	// minOutgrown is the size of idle chunks whose release is worth tracing every graph again.
	minOutgrown = 128 << 20
)

// A block is a byte range of a device buffer.
type block struct {
	buffer       kernel.Buffer
	offset, size uint64
}

// An arena is a best-fit allocator for the intermediate results of a run. Commands run in order, so a block can be
// handed out again as soon as its last reader has been queued.
type arena struct {
	device           Device
	chunks           []block
	holes            []block // sorted by buffer and offset
	size, used, peak uint64
	unreported       []kernel.Buffer // the chunks that TakeScratch has not returned yet
}

func compareBlocks(a, b block) int {
	return cmp.Or(cmp.Compare(a.buffer, b.buffer), cmp.Compare(a.offset, b.offset))
}

func aligned(size uint64) uint64 { return (max(size, 1) + alignment - 1) / alignment * alignment }

// bestFit returns the index of the smallest hole that has the given size, or -1.
func (a *arena) bestFit(size uint64) int {
	best := -1
	for i, h := range a.holes {
		if h.size >= size && (best < 0 || h.size < a.holes[best].size) {
			best = i
		}
	}
	return best
}

// alloc returns a block of at least size bytes. If no hole is large enough, it allocates another chunk on the device,
// and aborts if that fails.
func (a *arena) alloc(size uint64) block {
	size = aligned(size)
	best := a.bestFit(size)
	if best < 0 {
		chunk := block{size: max(size, minChunk)}
		var err error
		chunk.buffer, err = a.device.Alloc(chunk.size)
		abort.On(err)
		a.unreported = append(a.unreported, chunk.buffer)
		best, _ = slices.BinarySearchFunc(a.holes, chunk, compareBlocks)
		a.chunks, a.holes, a.size = append(a.chunks, chunk), slices.Insert(a.holes, best, chunk), a.size+chunk.size
	}
	h := &a.holes[best]
	b := block{h.buffer, h.offset, size}
	h.offset += size
	h.size -= size
	if h.size == 0 {
		a.holes = slices.Delete(a.holes, best, best+1)
	}
	a.used += size
	a.peak = max(a.peak, a.used)
	return b
}

func (a *arena) free(b block) {
	a.used -= b.size
	i, _ := slices.BinarySearchFunc(a.holes, b, compareBlocks)
	a.holes = slices.Insert(a.holes, i, b)
	for _, left := range [...]int{i, i - 1} {
		if left < 0 || left+1 >= len(a.holes) {
			continue
		}
		if l, r := &a.holes[left], a.holes[left+1]; l.buffer == r.buffer && l.offset+l.size == r.offset {
			l.size += r.size
			a.holes = slices.Delete(a.holes, left+1, left+2)
		}
	}
}

// reset marks every block as free.
func (a *arena) reset() {
	a.holes, a.used = append(a.holes[:0], a.chunks...), 0
	slices.SortFunc(a.holes, compareBlocks)
}

// isWasteful reports whether most chunks are useless, as happens when every run has larger tensors than the last.
func (a *arena) isWasteful() bool { return a.size > 2*a.peak+2*minChunk }

// outgrown returns the chunks that are idle while a block of the given size needs a new one, unless they are small.
func (a *arena) outgrown(size uint64) (idle []block) {
	if a.bestFit(aligned(size)) >= 0 {
		return nil
	}
	var bytes uint64
	for _, c := range a.chunks {
		if i, found := slices.BinarySearchFunc(a.holes, c, compareBlocks); found && a.holes[i] == c {
			idle = append(idle, c)
			bytes += c.size
		}
	}
	if bytes < minOutgrown {
		return nil
	}
	return idle
}

// releaseIdle returns one chunk to the device.
func (a *arena) releaseIdle(c block) {
	a.device.Free(c.buffer)
	a.size -= c.size
	a.chunks = slices.DeleteFunc(a.chunks, func(b block) bool { return b == c })
	a.holes = slices.DeleteFunc(a.holes, func(b block) bool { return b == c })
	a.unreported = slices.DeleteFunc(a.unreported, func(b kernel.Buffer) bool { return b == c.buffer })
}

// release returns all chunks to the device.
func (a *arena) release() {
	for _, c := range a.chunks {
		a.device.Free(c.buffer)
	}
	*a = arena{device: a.device}
}
