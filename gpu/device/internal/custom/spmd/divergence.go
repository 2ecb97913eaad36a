package spmd

import (
	"slices"

	"idlemesh/gpu/device/internal/custom/ir"
)

// These limits bound the time of the analysis.
const (
	maxRounds  = 32
	maxWaiting = 128 // labels at one position
)

// noLabel stands for the absence of a label.
const noLabel = ^uint32(0)

// A divergence says where the items of a gang part, and what follows from that.
//
// The code runs in its order, apart from loops. A jump is masked if only some active items take it, or if it would skip
// a label at which others wait. Its items then wait at its label while the rest go on. An assignment is blended if its
// variable is live at a label where items may wait: it changes only the active lanes, so the variable is varying.
type divergence struct {
	shapes     []shape // for each register
	isBlended  []bool  // for each register, whether one of its assignments is
	isMasked   []bool  // for each position
	blends     []bool  // for each position
	nextLabel  []uint32
	isAwaited  []bool           // for each label, whether a masked jump has it
	losesLanes []bool           // for each label, whether it starts a loop that a masked jump leaves
	waitsFrom  map[int][]uint32 // the labels at which items may wait from the start of a loop on, by its position
	keptFrom   map[int][]ir.Reg // the variables that those items need, likewise
}

// analyze finds the divergence of the body, by repeating a walk until nothing changes. It returns false if that takes
// too long.
func (b *body) analyze() bool {
	p := b.source
	b.divergence = divergence{
		shapes: make([]shape, len(p.Registers)), isBlended: make([]bool, len(p.Registers)),
		isMasked: make([]bool, len(p.Code)), blends: make([]bool, len(p.Code)), nextLabel: make([]uint32, len(p.Code)+1),
		isAwaited: make([]bool, p.Labels), losesLanes: make([]bool, p.Labels), waitsFrom: map[int][]uint32{},
	}
	for r, register := range p.Registers {
		if register.IsConst || r == 0 {
			b.shapes[r] = uniform
		}
	}
	for range maxRounds {
		w := walk{body: b, since: make([]int, p.Labels)}
		b.keptFrom = map[int][]ir.Reg{}
		for i := range p.Code {
			w.step(i)
			if len(w.waiting) > maxWaiting {
				return false
			}
		}
		if !w.mustRepeat {
			return true
		}
	}
	return false
}

// A walk passes once over the code.
type walk struct {
	*body
	loops      []int    // the positions of the open ones, outermost first
	waiting    []uint32 // the labels at which items may wait, nearest first
	since      []int    // for each of them, the position from which on that is so
	mustRepeat bool     // Something has changed that earlier positions depend on.
}

func (w *walk) step(i int) {
	in := &w.source.Code[i]
	w.nextLabel[i] = noLabel
	if len(w.waiting) > 0 {
		w.nextLabel[i] = w.waiting[0]
	}
	switch {
	case in.Op == ir.Label && w.nextLabel[i] == in.Imm:
		w.waiting = w.waiting[1:]
	case in.Op == ir.Loop:
		w.loops = append(w.loops, i)
		for _, label := range w.waitsFrom[i] {
			w.wait(label, i)
		}
	case in.Op == ir.EndLoop:
		w.loops = w.loops[:len(w.loops)-1]
	case in.Op == ir.Jump && w.flow.position[in.Imm] > i:
		w.forwardJump(i, in)
	case in.Dst != 0:
		w.assignment(i, in)
	}
}

func (w *walk) wait(label uint32, since int) {
	index, isThere := slices.BinarySearchFunc(w.waiting, label, func(a, b uint32) int {
		return w.flow.position[a] - w.flow.position[b]
	})
	if !isThere {
		w.waiting = slices.Insert(w.waiting, index, label)
	}
	w.since[label] = since
}

func (w *walk) forwardJump(i int, in *ir.Instr) {
	target := w.flow.position[in.Imm]
	skipsItems := len(w.waiting) > 0 && w.flow.position[w.waiting[0]] < target
	// A condition on linear values differs only in a gang at an edge. In a loop, every gang may meet one.
	isLinear := w.shapes[in.Cond.X].isLinear && w.shapes[in.Cond.Y].isLinear
	mayGuess := isLinear && w.ifDivergent != nil && len(w.loops) == 0 && i < w.speculatesBefore
	if !w.isMasked[i] && !skipsItems && (mayGuess || w.isUniform(in.Cond)) {
		return
	}
	w.isMasked[i], w.isAwaited[in.Imm] = true, true
	// Items that leave a loop wait during its later iterations.
	outermost := slices.IndexFunc(w.loops, func(start int) bool { return start >= w.flow.regions[in.Imm].start })
	if outermost < 0 {
		if !slices.Contains(w.waiting, in.Imm) {
			w.wait(in.Imm, i)
		}
		return
	}
	for _, start := range w.loops[outermost:] {
		w.losesLanes[w.source.Code[start].Imm] = true
	}
	start := w.loops[outermost]
	if !slices.Contains(w.waitsFrom[start], in.Imm) {
		w.waitsFrom[start], w.mustRepeat = append(w.waitsFrom[start], in.Imm), true
	}
	w.wait(in.Imm, start)
}

func (w *walk) assignment(i int, in *ir.Instr) {
	for _, label := range w.waiting {
		if !w.flow.live[label].Has(in.Dst) {
			continue
		}
		w.blends[i], w.isBlended[in.Dst] = true, true
		since := w.since[label]
		if kept := w.keptFrom[since]; w.source.Code[since].Op == ir.Loop && (kept == nil || kept[len(kept)-1] != in.Dst) {
			w.keptFrom[since] = append(kept, in.Dst)
		}
	}
	before, after := w.shapes[in.Dst], w.shapeOf(i)
	if w.blends[i] || before.isKnown && before != after {
		after = varying
	}
	w.shapes[in.Dst] = after
	// Outside loops, a variable's readers all follow its last assignment.
	w.mustRepeat = w.mustRepeat || before.isKnown && before != after && len(w.loops) > 0
}

func (b *body) isUniform(c ir.Cond) bool { return b.shapes[c.X] == uniform && b.shapes[c.Y] == uniform }
