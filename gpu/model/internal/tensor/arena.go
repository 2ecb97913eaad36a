package tensor

import (
	"errors"
	"fmt"

	"idlemesh/gpu/kernel"
)

const (
	// regionWords is the size of a full region of an Arena. There are several regions, because some drivers limit the
	// size of a buffer. A value that is larger gets a region of its own.
	regionWords = 1 << 28
	// alignment is the number of words to which the size of a value is rounded up.
	alignment = 64
	// An Arena grows by 1/headroomDivisor of its size more than a pass needs, because a pass of similar size leaves
	// other gaps between its values.
	headroomDivisor = 32
)

// ErrMemory is wrapped by the error of a device that cannot allocate the activations.
var ErrMemory = errors.New("the activations do not fit in device memory")

// An Arena is the device memory for the values of tapes. It holds nothing between passes.
type Arena struct {
	Device  kernel.Device
	regions []region
	free    func(kernel.Buffer)
}

// A region is a buffer of an Arena.
type region struct {
	buffer       kernel.Buffer
	words, dirty uint64 // dirty counts the words that have been in use since the last Clear
}

// Bytes returns the size of the arena.
func (a *Arena) Bytes() (n uint64) {
	for _, r := range a.regions {
		n += 4 * r.words
	}
	return n
}

// Clear records the commands that zero the arena. A snapshot omits memory that is zero.
func (a *Arena) Clear(ops *Recorder) {
	for i := range a.regions {
		if r := &a.regions[i]; r.dirty > 0 {
			ops.Zero(New(r.buffer, int(r.dirty/alignment), alignment))
			r.dirty = 0
		}
	}
}

// Release passes the arena's buffers to free. From then on, the arena frees them whenever it must grow, so the commands
// of one pass must be submitted before the next is placed.
func (a *Arena) Release(free func(kernel.Buffer)) {
	for _, r := range a.regions {
		free(r.buffer)
	}
	a.regions, a.free = nil, free
}

// Reserve grows the arena so that the pass on a tape fits.
func (a *Arena) Reserve(t *Tape) error {
	_, err := a.fit(t)
	return err
}

// Place gives each value of a tape memory from its first command to its last, and returns the commands. The arena grows
// if it must. The tape must then be reset, which invalidates the commands.
func (a *Arena) Place(t *Tape) ([]kernel.Command, error) {
	p, err := a.fit(t)
	if err != nil {
		return nil, err
	}
	for i := range t.ops.Commands {
		for _, o := range operands(&t.ops.Commands[i]) {
			if o.Offset >= valueOffset {
				b := p.slotOf[o.Buffer-1].block
				o.Buffer, o.Offset = a.regions[b.region].buffer, o.Offset-valueOffset+4*b.start
			}
		}
	}
	for i, words := range p.used {
		a.regions[i].dirty = max(a.regions[i].dirty, words)
	}
	return t.ops.Commands, nil
}

// fit returns a plan for a tape, and allocates the regions that it adds.
func (a *Arena) fit(t *Tape) (*plan, error) {
	p := newPlan(t)
	p.placeInOrder(a.regions)
	if len(p.used) > len(a.regions) && !p.placeLargestFirst(a.regions) {
		if a.free != nil {
			a.Release(a.free)
		}
		p.placeInOrder(a.regions)
	}
	total, err := uint64(0), t.alloc.Err
	for i, words := range p.used {
		total += words
		if i < len(a.regions) || err != nil {
			continue
		}
		if i == len(p.used)-1 {
			words += align(total / headroomDivisor)
		}
		var b kernel.Buffer
		if b, err = a.Device.Alloc(4 * words); err == nil {
			a.regions = append(a.regions, region{buffer: b, words: words})
		}
	}
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrMemory, err)
	}
	return p, nil
}

func align(words uint64) uint64 { return (words + alignment - 1) / alignment * alignment }
