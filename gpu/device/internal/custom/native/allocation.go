package native

import (
	"cmp"
	"math"
	"slices"

	"idlemesh/gpu/device/internal/custom/ir"
)

// An interval is a variable's live range. Instruction i reads at position 2i, and writes at 2i+1, so a result can take
// the register of an operand that dies there.
type interval struct {
	start, end int
	uses       float64  // weighted by the depth of loops
	partners   []ir.Reg // The code is shorter if the variable shares a register with one of these.
}

// priority returns how much a variable deserves a register, as LLVM's spill weight does. It is highest for one that is
// used often in a short stretch of code.
func (v *interval) priority() float64 {
	const shortStretch = 50
	return v.uses / float64(v.end-v.start+shortStretch)
}

// findIntervals returns the interval of each register. It is zero for constants and for unused registers.
func findIntervals(p *ir.Program) []interval {
	const loopWeight, maxWeightedDepth = 8, 8
	intervals, ends := make([]interval, len(p.Registers)), loopEnds(p)
	var loops []int // the positions of the open loops, outermost first
	note := func(r ir.Reg, position int) {
		if r == 0 || p.Registers[r].IsConst {
			return
		}
		v := &intervals[r]
		if v.uses == 0 {
			v.start = position
		}
		v.end = max(v.end, position)
		v.uses += math.Pow(loopWeight, float64(min(len(loops), maxWeightedDepth)))
		// A value that comes from outside a loop must outlast all its iterations.
		if outermost, _ := slices.BinarySearch(loops, v.start); outermost < len(loops) {
			v.end = max(v.end, ends[loops[outermost]])
		}
	}
	for i := range p.Code {
		in := &p.Code[i]
		switch in.Op {
		case ir.Loop:
			loops = append(loops, 2*i)
		case ir.EndLoop:
			loops = loops[:len(loops)-1]
		}
		for _, r := range in.Sources() {
			note(*r, 2*i)
		}
		note(in.Dst, 2*i+1)
		if in.Dst != 0 && in.A != 0 && p.TypeOf(in.Dst) == p.TypeOf(in.A) {
			intervals[in.Dst].partners = append(intervals[in.Dst].partners, in.A)
			intervals[in.A].partners = append(intervals[in.A].partners, in.Dst)
		}
	}
	return intervals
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

// An occupancy has a bit for each position at which a register is taken.
type occupancy []uint64

// mask returns the bits of one word that an interval covers.
func (v *interval) mask(word int) uint64 {
	low, high := max(v.start-64*word, 0), min(v.end-64*word, 63)
	return math.MaxUint64 << low & (math.MaxUint64 >> (63 - high))
}

// claim takes the positions of an interval if all are free.
func (o occupancy) claim(v *interval) bool {
	for word := v.start / 64; word <= v.end/64; word++ {
		if o[word]&v.mask(word) != 0 {
			return false
		}
	}
	for word := v.start / 64; word <= v.end/64; word++ {
		o[word] |= v.mask(word)
	}
	return true
}

// allocate gives variables a register for their whole interval, in the order of their priority. The others are spilled.
func allocate(p *ir.Program, general, vector []register, isVector []bool) map[ir.Reg]register {
	var taken [2][32]occupancy
	for i := range 2 * 32 {
		taken[i/32][i%32] = make(occupancy, 2*len(p.Code)/64+1)
	}
	intervals := findIntervals(p)
	var order []ir.Reg
	for r := range intervals {
		if intervals[r].uses > 0 {
			order = append(order, ir.Reg(r))
		}
	}
	slices.SortStableFunc(order, func(a, b ir.Reg) int {
		return cmp.Compare(intervals[b].priority(), intervals[a].priority())
	})
	assigned := map[ir.Reg]register{}
	for _, r := range order {
		v := &intervals[r]
		var choices []register
		for _, partner := range v.partners {
			if choice, ok := assigned[partner]; ok && isVector[partner] == isVector[r] && !slices.Contains(choices, choice) {
				choices = append(choices, choice)
			}
		}
		if isVector[r] {
			choices = append(choices, vector...)
		} else {
			choices = append(choices, general...)
		}
		for _, choice := range choices {
			if taken[bit(isVector[r])][choice].claim(v) {
				assigned[r] = choice
				break
			}
		}
	}
	return assigned
}
