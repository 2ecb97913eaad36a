package native

import (
	"cmp"
	"math"
	"slices"

	"idlemesh/gpu/device/internal/custom/ir"
)

// allocate gives variables a register for their whole live range, in the order of their priority. The others are
// spilled. It changes the code of p, where it merges variables.
func allocate(p *ir.Program, general, vector []register, isVector func(ir.Reg) bool) map[ir.Reg]register {
	var taken [2][32]occupancy
	for i := range 2 * 32 {
		taken[i/32][i%32] = make(occupancy, 2*len(p.Code)/64+1)
	}
	ranges := findLiveRanges(p)
	coalesce(p, ranges)
	// The code is shorter if a result shares a register with its first operand.
	partners := make([][]ir.Reg, len(p.Registers))
	for _, in := range p.Code {
		if in.Dst != 0 && in.A != 0 && isVector(in.Dst) == isVector(in.A) {
			partners[in.Dst], partners[in.A] = append(partners[in.Dst], in.A), append(partners[in.A], in.Dst)
		}
	}
	p.Code = slices.DeleteFunc(p.Code, func(in ir.Instr) bool { return in.Op == ir.Move && in.Dst == in.A })
	assigned := map[ir.Reg]register{}
	var choices []register
	for _, r := range byPriority(ranges) {
		choices = choices[:0]
		for _, partner := range partners[r] {
			if choice, ok := assigned[partner]; ok && !slices.Contains(choices, choice) {
				choices = append(choices, choice)
			}
		}
		choices = append(choices, [...][]register{general, vector}[bit(isVector(r))]...)
		for _, choice := range choices {
			if taken[bit(isVector(r))][choice].claim(ranges[r].segments) {
				assigned[r] = choice
				break
			}
		}
	}
	return assigned
}

// byPriority returns the variables in the order in which they deserve a register, as LLVM's spill weight does. First
// come those that are used often in a short stretch of code.
func byPriority(ranges []liveRange) (order []ir.Reg) {
	const shortStretch = 50
	priorities := make([]float64, len(ranges))
	for r, v := range ranges {
		length := shortStretch
		for _, s := range v.segments {
			length += s.end - s.start
		}
		priorities[r] = v.uses / float64(length)
		if len(v.segments) > 0 {
			order = append(order, ir.Reg(r))
		}
	}
	slices.SortFunc(order, func(a, b ir.Reg) int { return cmp.Or(cmp.Compare(priorities[b], priorities[a]), int(a-b)) })
	return order
}

// coalesce merges the two variables of a Move wherever they can share a register, starting in the innermost loops. The
// Move then copies a variable to itself.
func coalesce(p *ir.Program, ranges []liveRange) {
	type move struct {
		to, from ir.Reg
		depth    int
	}
	var moves []move
	depth := 0
	for _, in := range p.Code {
		depth += int(bit(in.Op == ir.Loop)) - int(bit(in.Op == ir.EndLoop))
		if in.Op == ir.Move && p.Registers[in.Dst] == p.Registers[in.A] {
			moves = append(moves, move{in.Dst, in.A, depth})
		}
	}
	slices.SortStableFunc(moves, func(a, b move) int { return b.depth - a.depth })
	mergedInto := make([]ir.Reg, len(ranges))
	find := func(r ir.Reg) ir.Reg {
		for mergedInto[r] != 0 {
			r = mergedInto[r]
		}
		return r
	}
	for _, m := range moves {
		to, from := find(m.to), find(m.from)
		if to != from && canMerge(ranges[to].segments, ranges[from].segments) {
			ranges[to] = liveRange{append(ranges[to].segments, ranges[from].segments...), ranges[to].uses + ranges[from].uses}
			ranges[from], mergedInto[from] = liveRange{}, to
		}
	}
	for i := range p.Code {
		in := &p.Code[i]
		in.Dst = find(in.Dst)
		for _, r := range in.Sources() {
			*r = find(*r)
		}
	}
}

// canMerge reports whether two live ranges have the same value wherever they overlap.
func canMerge(first, second []segment) bool {
	const maxSegments = 64 // This bounds the time.
	if len(first)+len(second) > maxSegments {
		return false
	}
	for _, a := range first {
		for _, b := range second {
			isSame := a.copyOf == b.owner || b.copyOf == a.owner || a.copyOf != 0 && a.copyOf == b.copyOf
			if a.start <= b.end && b.start <= a.end && !isSame {
				return false
			}
		}
	}
	return true
}

// An occupancy has a bit for each position at which a register is taken.
type occupancy []uint64

// mask returns the bits of one word that a segment covers.
func (s segment) mask(word int) uint64 {
	low, high := max(s.start-64*word, 0), min(s.end-64*word, 63)
	return math.MaxUint64 << low & (math.MaxUint64 >> (63 - high))
}

// claim takes the positions of some segments if all are free.
func (o occupancy) claim(segments []segment) bool {
	for _, s := range segments {
		for word := s.start / 64; word <= s.end/64; word++ {
			if o[word]&s.mask(word) != 0 {
				return false
			}
		}
	}
	for _, s := range segments {
		for word := s.start / 64; word <= s.end/64; word++ {
			o[word] |= s.mask(word)
		}
	}
	return true
}
