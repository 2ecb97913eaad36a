package spmd

import (
	"slices"

	"idlemesh/gpu/device/internal/custom/ir"
)

// A controlFlow holds facts about the source that do not depend on speculation. Positions are indices into its code.
type controlFlow struct {
	live     []ir.Set // for each label
	position []int    // for each label
	regions  []region // for each label that is no loop
	opensAt  map[int][]uint32

	assignments  []int  // for each register, the number of instructions that assign it
	feedsAddress []bool // for each register, whether the position of a load is computed from it
	neighbours   map[int]member
	// firstSum is the position from which on an item may have added to a sum. A gang cannot start again after that.
	firstSum int
}

// A region is the code before a label that execution can enter only at its start, and that has all jumps to the label.
type region struct {
	start int
	// isClosed says that no jump leaves the region, so the items that enter it are those that reach its label.
	isClosed bool
}

func newControlFlow(p *ir.Program) *controlFlow {
	f := &controlFlow{
		live: p.LiveAtLabels(), position: make([]int, p.Labels), regions: make([]region, p.Labels),
		opensAt: map[int][]uint32{}, assignments: make([]int, len(p.Registers)),
		feedsAddress: make([]bool, len(p.Registers)), firstSum: len(p.Code),
	}
	firstJump := slices.Repeat([]int{len(p.Code)}, p.Labels)
	var loops []int
	for i, in := range p.Code {
		f.assignments[in.Dst]++
		switch in.Op {
		case ir.Label:
			f.position[in.Imm] = i
		case ir.Loop:
			f.position[in.Imm], loops = i, append(loops, i)
		case ir.EndLoop:
			loops = loops[:len(loops)-1]
		case ir.Jump:
			firstJump[in.Imm] = min(firstJump[in.Imm], i)
		case ir.Load:
			f.feedsAddress[in.A] = true
		case ir.Accumulate:
			if in.Imm == ir.Sums {
				f.firstSum = min(f.firstSum, slices.Min(append(loops, i)))
			}
		}
	}
	p.MarkOperands(f.feedsAddress)
	f.neighbours = findNeighbours(p, f.assignments)
	for _, in := range p.Code {
		if in.Op == ir.Label {
			r := f.findRegion(p, in.Imm, firstJump)
			f.regions[in.Imm], f.opensAt[r.start] = r, append(f.opensAt[r.start], in.Imm)
		}
	}
	return f
}

// findRegion walks back from a label until it has passed the sources of all jumps into the code that it has seen.
func (f *controlFlow) findRegion(p *ir.Program, label uint32, firstJump []int) region {
	end := f.position[label]
	r := region{start: min(firstJump[label], end), isClosed: true}
	for i := end - 1; i >= r.start; i-- {
		switch in := &p.Code[i]; in.Op {
		case ir.Label:
			r.start = min(r.start, firstJump[in.Imm])
		case ir.Jump:
			r.start = min(r.start, f.position[in.Imm]) // A backward jump adds its whole loop.
			r.isClosed = r.isClosed && f.position[in.Imm] <= end
		}
	}
	return r
}
