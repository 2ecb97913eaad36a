package native

import (
	"slices"

	"idlemesh/gpu/device/internal/custom/ir"
)

// A segment is some consecutive positions. Instruction i reads at position 2i, and writes at 2i+1, so a result can take
// the register of an operand that dies there.
type segment struct {
	start, end int
	owner      ir.Reg
	copyOf     ir.Reg // a variable that has the owner's value throughout, or zero
}

// A liveRange says where a variable needs a register. It is zero for constants and for unused registers.
type liveRange struct {
	segments []segment
	uses     float64 // weighted by the depth of loops
}

// weightAt returns how much more often an instruction is expected to run within some loops.
func weightAt(depth int) float64 {
	const logLoopWeight, maxWeightedDepth = 3, 8
	return float64(int(1) << (logLoopWeight * min(depth, maxWeightedDepth)))
}

// findLiveRanges returns the live range of each register. In a large program, it has no holes.
func findLiveRanges(p *ir.Program) []liveRange {
	const maxDepth, maxEffort = 16, 1 << 23
	extents, uses, depth := findExtents(p)
	ranges := make([]liveRange, len(p.Registers))
	isLarge := depth > maxDepth || p.Labels*len(p.Registers) > maxEffort
	for r := range ranges {
		ranges[r].uses = uses[r]
		if isLarge && uses[r] > 0 {
			ranges[r].segments = extents[r : r+1 : r+1]
		}
	}
	if isLarge {
		return ranges
	}
	// Vector code may read the unused lanes of a variable that it has not assigned, so that would seem live everywhere.
	walkLiveness(p, func(s segment) {
		s.start, s.end = max(s.start, extents[s.owner].start), min(s.end, extents[s.owner].end)
		if s.start <= s.end {
			s.copyOf = sourceOf(p, s)
			ranges[s.owner].segments = append(ranges[s.owner].segments, s)
		}
	})
	return ranges
}

// findExtents returns for each variable a segment outside which it is dead, and its uses. It also returns the greatest
// depth of loops.
func findExtents(p *ir.Program) (extents []segment, uses []float64, depth int) {
	extents, uses = make([]segment, len(p.Registers)), make([]float64, len(p.Registers))
	ends := loopEnds(p)
	var loops []int // the positions of the open loops, outermost first
	note := func(r ir.Reg, position int) {
		if r == 0 || p.Registers[r].IsConst {
			return
		}
		s := &extents[r]
		if uses[r] == 0 {
			*s = segment{start: position, owner: r}
		}
		s.end = max(s.end, position)
		uses[r] += weightAt(len(loops))
		// A value that comes from outside a loop must outlast all its iterations.
		if outermost, _ := slices.BinarySearch(loops, s.start); outermost < len(loops) {
			s.end = max(s.end, ends[loops[outermost]])
		}
	}
	for i := range p.Code {
		in := &p.Code[i]
		switch in.Op {
		case ir.Loop:
			loops = append(loops, 2*i)
			depth = max(depth, len(loops))
		case ir.EndLoop:
			loops = loops[:len(loops)-1]
		}
		for _, r := range in.Sources() {
			note(*r, 2*i)
		}
		note(in.Dst, 2*i+1)
	}
	return extents, uses, depth
}

// loopEnds maps the position of each loop's start to that of its end.
func loopEnds(p *ir.Program) map[int]int {
	ends := map[int]int{}
	var open []int
	for i, in := range p.Code {
		switch in.Op {
		case ir.Loop:
			open = append(open, 2*i)
		case ir.EndLoop:
			ends[open[len(open)-1]], open = 2*i, open[:len(open)-1]
		}
	}
	return ends
}

// walkLiveness yields the segments in which variables are live or are assigned.
func walkLiveness(p *ir.Program, yield func(segment)) {
	atLabel, live, ends := p.LiveAtLabels(), p.NewSet(), make([]int, len(p.Registers))
	use := func(r ir.Reg, position int) {
		if r != 0 && !p.Registers[r].IsConst && !live.Has(r) {
			live.Add(r)
			ends[r] = position
		}
	}
	start := func(r ir.Reg, position int) {
		live.Remove(r)
		yield(segment{start: position, end: ends[r], owner: r})
	}
	for i := len(p.Code) - 1; i >= 0; i-- {
		in := &p.Code[i]
		if in.Op == ir.Jump {
			for r := range live.All() {
				if in.Cond.Test == ir.Always && !atLabel[in.Imm].Has(r) {
					start(r, 2*i+1)
				}
			}
			for r := range atLabel[in.Imm].All() {
				use(r, 2*i)
			}
		}
		if in.Dst != 0 {
			use(in.Dst, 2*i+1)
			start(in.Dst, 2*i+1)
		}
		for _, r := range in.Sources() {
			use(*r, 2*i)
		}
	}
	for r := range live.All() {
		start(r, 0)
	}
}

// sourceOf returns the variable of which a short segment holds a copy, or zero. That is the case for a phi node between
// its assignment and the jump.
func sourceOf(p *ir.Program, s segment) ir.Reg {
	const short = 32
	code := p.Code[s.start/2 : s.end/2+1]
	if code[0].Op != ir.Move || code[0].Dst != s.owner || s.start%2 == 0 || len(code) > short {
		return 0
	}
	for _, in := range code[1:] {
		if in.Op == ir.Label || in.Op == ir.Loop || in.Dst == code[0].A {
			return 0
		}
	}
	return code[0].A
}
