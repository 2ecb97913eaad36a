package tensor

import (
	"cmp"
	"slices"

	"idlemesh/gpu/kernel"
)

// A lifetime is a range of a tape's commands. That of an unused value is empty.
type lifetime struct{ first, end int }

func (a lifetime) overlaps(b lifetime) bool { return a.first < b.end && b.first < a.end }

// lifetimes returns for each value the commands from the first that uses it to the last.
func (t *Tape) lifetimes() []lifetime {
	all := make([]lifetime, len(t.values))
	for i := range t.ops.Commands {
		for _, o := range operands(&t.ops.Commands[i]) {
			if o.Offset >= valueOffset {
				l := &all[o.Buffer-1]
				if l.end == 0 {
					l.first = i
				}
				l.end = i + 1
			}
		}
	}
	return all
}

// KeptBytes returns the size of the values that the forward pass keeps for the backward pass.
func (t *Tape) KeptBytes() (n uint64) {
	for i, l := range t.lifetimes() {
		if l.first < t.backward && l.end > t.backward {
			n += 4 * t.values[i].words
		}
	}
	return n
}

// A block is a range of words in a region.
type block struct {
	region     int
	start, end uint64
}

// A slot is the memory of a value, and of the values that overwrite it in place.
type slot struct {
	words uint64
	lifetime
	block block
}

// A plan gives the values of a tape blocks that do not overlap while they are in use.
type plan struct {
	slots  []*slot  // in the order of their first commands
	slotOf []*slot  // for each value
	used   []uint64 // the end of the last block in each region, including regions that the arena lacks
	free   []block  // in order, and never adjacent
}

// newPlan returns a plan whose slots have no blocks yet.
func newPlan(t *Tape) *plan {
	p := &plan{slotOf: make([]*slot, len(t.values))}
	lifetimes, slots := t.lifetimes(), make([]slot, len(t.values))
	for i := range t.ops.Commands {
		c := &t.ops.Commands[i]
		for _, o := range operands(c) {
			v := t.valueOf(*o)
			if v == nil || p.slotOf[o.Buffer-1] != nil {
				continue
			}
			var s *slot
			if v.inPlace {
				s = cmp.Or(p.reusable(t, c.A, i, v.words), p.reusable(t, c.B, i, v.words))
			}
			if s == nil {
				s = &slots[len(p.slots)]
				s.words, s.first = align(v.words), i
				p.slots = append(p.slots, s)
			}
			s.end, p.slotOf[o.Buffer-1] = lifetimes[o.Buffer-1].end, s
		}
	}
	return p
}

// reusable returns the slot of a command's input if the result may overwrite it, and otherwise nil.
func (p *plan) reusable(t *Tape, input kernel.Operand, command int, words uint64) *slot {
	if input.Offset != valueOffset || t.valueOf(input).words < words {
		return nil
	}
	if s := p.slotOf[input.Buffer-1]; s.end == command+1 {
		return s
	}
	return nil
}

// placeInOrder gives each slot the first block that is free at its first command, and adds regions as needed. A small
// pass therefore uses only the start of the arena.
func (p *plan) placeInOrder(regions []region) {
	p.used, p.free = make([]uint64, len(regions)), p.free[:0]
	for i, r := range regions {
		p.free = append(p.free, block{region: i, end: r.words})
	}
	byEnd := slices.Clone(p.slots)
	slices.SortFunc(byEnd, func(a, b *slot) int { return cmp.Compare(a.end, b.end) })
	for _, s := range p.slots {
		for ; byEnd[0].end <= s.first; byEnd = byEnd[1:] {
			p.release(byEnd[0].block)
		}
		s.block = p.take(s.words)
	}
}

// take returns a block of the given size from the first free block that is large enough. If there is none, it adds a
// region.
func (p *plan) take(words uint64) block {
	i := slices.IndexFunc(p.free, func(b block) bool { return b.end-b.start >= words })
	if i < 0 {
		i = len(p.free)
		p.free = append(p.free, block{region: len(p.used), end: max(words, regionWords)})
		p.used = append(p.used, 0)
	}
	b := p.free[i]
	b.end = b.start + words
	p.used[b.region] = max(p.used[b.region], b.end)
	p.free[i].start = b.end
	if p.free[i].start == p.free[i].end {
		p.free = slices.Delete(p.free, i, i+1)
	}
	return b
}

// release returns b to the free blocks, and merges it with its free neighbours.
func (p *plan) release(b block) {
	i, _ := slices.BinarySearchFunc(p.free, b, func(x, y block) int {
		return cmp.Or(cmp.Compare(x.region, y.region), cmp.Compare(x.start, y.start))
	})
	from, to := i, i // the free blocks that b joins
	if i > 0 && p.free[i-1].region == b.region && p.free[i-1].end == b.start {
		from, b.start = i-1, p.free[i-1].start
	}
	if i < len(p.free) && p.free[i].region == b.region && p.free[i].start == b.end {
		to, b.end = i+1, p.free[i].end
	}
	p.free = slices.Replace(p.free, from, to, b)
}

// placeLargestFirst reports whether it has placed all slots in the given regions. It leaves fewer gaps than
// placeInOrder, but takes quadratic time, so it serves only the rare pass that would otherwise make the arena grow.
func (p *plan) placeLargestFirst(regions []region) bool {
	p.used = make([]uint64, len(regions))
	bySize := slices.Clone(p.slots)
	slices.SortStableFunc(bySize, func(a, b *slot) int { return cmp.Compare(b.words, a.words) })
	placed := make([][]*slot, len(regions)) // in the order of their blocks
	for _, s := range bySize {
		r := 0
		for r < len(regions) && firstGap(placed[r], s)+s.words > regions[r].words {
			r++
		}
		if r == len(regions) {
			return false
		}
		start := firstGap(placed[r], s)
		s.block = block{region: r, start: start, end: start + s.words}
		p.used[r] = max(p.used[r], s.block.end)
		i, _ := slices.BinarySearchFunc(placed[r], start, func(other *slot, start uint64) int {
			return cmp.Compare(other.block.start, start)
		})
		placed[r] = slices.Insert(placed[r], i, s)
	}
	return true
}

// firstGap returns where s can start among the slots of a region.
func firstGap(placed []*slot, s *slot) (start uint64) {
	for _, other := range placed {
		if other.block.start >= start+s.words {
			break
		}
		if other.overlaps(s.lifetime) {
			start = max(start, other.block.end)
		}
	}
	return start
}
