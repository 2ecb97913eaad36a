package spmd

import "idlemesh/gpu/device/internal/custom/ir"

// masks tracks which items are active at the end of the code.
type masks struct {
	activity
	isReached bool // The last instruction may fall through.
	labels    []labelMasks
}

// An activity describes the active items at some point.
type activity struct {
	active     ir.Reg // a mask of 32-bit lanes, and no variable
	mayBeEmpty bool
}

// labelMasks belongs to a label of the source.
type labelMasks struct {
	label    uint32 // in the result
	entered  activity
	carried  ir.Reg // the variable for the items that are active when execution arrives
	waiting  ir.Reg // the variable for the items that masked jumps have sent here
	hasItems bool   // Such a jump may have run since the region's start.
}

func (b *body) startMasks() {
	b.masks = masks{activity: activity{active: b.all}, isReached: true, labels: make([]labelMasks, b.source.Labels)}
	for _, in := range b.source.Code {
		if in.Op == ir.Label || in.Op == ir.Loop {
			l := &b.labels[in.Imm]
			l.label, l.carried = b.newLabel(), b.newRegister(ir.I32, true, variable)
		}
	}
}

// prepareMasks emits what must precede the instruction at a position.
func (b *body) prepareMasks(i int) {
	if b.isReached && b.mayBeEmpty && b.shouldSkip(i) {
		b.skip(i)
	}
	for _, label := range b.flow.opensAt[i] {
		b.labels[label].entered = b.activity
		if b.isAwaited[label] {
			b.labels[label].waiting = b.newVariable(b.none)
		}
	}
}

// shouldSkip reports whether the code from a position on must not run without an active item, or is too long for that.
func (b *body) shouldSkip(i int) bool {
	const shortCode = 8
	for j := i; j < i+shortCode; j++ {
		switch in := &b.source.Code[j]; {
		case in.Op == ir.Label && b.isAwaited[in.Imm], b.isMasked[j]:
			return false
		case in.Dst == 0, in.Op == ir.Load, in.Op == ir.Sqrt, isDivision(in.Op):
			return true
		}
	}
	return true
}

// skip jumps to the next label at which items wait, if none is active.
func (b *body) skip(i int) {
	var c ir.Cond
	if b.active != b.none {
		c = b.isEmpty(b.active)
	}
	b.transfer(c, b.nextLabel[i])
	b.mayBeEmpty = false
}

// transfer emits a jump that all active items take if a scalar condition holds.
func (b *body) transfer(c ir.Cond, label uint32) {
	b.move(b.labels[label].carried, b.active)
	b.jumpIf(c, b.labels[label].label)
	b.isReached = c.Test != ir.Always
}

func (b *body) jump(i int, in *ir.Instr) {
	if !b.isMasked[i] {
		c := in.Cond
		if !b.isUniform(c) {
			b.guardAgreement(b.ifDivergent, c)
		}
		if c.Test != ir.Equal || c.Negated || b.values[c.X].stride == b.values[c.Y].stride {
			b.transfer(b.onBases(c), in.Imm)
		}
		return
	}
	leaving, staying := b.active, b.none
	if in.Cond.Test != ir.Always {
		holds := b.test(in.Cond, ir.I32)
		leaving, staying = b.activeWhere(holds), b.activeWhere(holds.not())
	}
	l := &b.labels[in.Imm]
	if l.hasItems {
		leaving = b.apply(ir.Or, vector{l.waiting}, vector{leaving})[0]
	}
	b.move(l.waiting, leaving)
	l.hasItems = true
	b.activity = activity{active: staying, mayBeEmpty: true}
	if staying == b.none {
		b.skip(i + 1)
	}
}

func (b *body) label(i int, label uint32) {
	l := &b.labels[label]
	if b.isReached {
		b.move(l.carried, b.active)
	}
	b.place(ir.Label, l.label)
	b.isReached = true
	switch {
	case b.nextLabel[i+1] == noLabel:
		b.activity = activity{active: b.all}
	case b.flow.regions[label].isClosed:
		b.activity = l.entered
	case b.isAwaited[label]:
		b.activity = activity{active: b.apply(ir.Or, vector{l.carried}, vector{l.waiting})[0], mayBeEmpty: true}
	default:
		b.activity = activity{active: b.snapshot(l.carried)}
	}
}

func (b *body) loop(i int, label uint32) {
	for _, exit := range b.waitsFrom[i] {
		b.labels[exit].hasItems = true
	}
	for _, r := range b.keptFrom[i] {
		for half := range halvesOf(b.source.TypeOf(r)) {
			b.emit(ir.Instr{Op: Declare, Dst: b.values[r].vector[half], A: b.values[r].vector[half]})
		}
	}
	l := &b.labels[label]
	b.move(l.carried, b.active)
	b.place(ir.Loop, l.label)
	if b.losesLanes[label] {
		b.active = b.snapshot(l.carried)
	}
}

// isEmpty returns the scalar condition that a mask has no lane.
func (b *body) isEmpty(mask ir.Reg) ir.Cond {
	return b.compare(ir.Equal, b.compute(ir.I32, false, ir.Instr{Op: MaskBits, A: mask}), 0)
}

// activeWhere returns the mask of the active items for which a predicate of 32-bit lanes holds.
func (b *body) activeWhere(p predicate) ir.Reg {
	switch {
	case p.isInverted:
		return b.apply(AndNot, vector{b.active}, p.mask)[0]
	case b.active != b.all:
		return b.apply(ir.And, vector{b.active}, p.mask)[0]
	}
	return p.mask[0]
}

// whereActive returns x in the active lanes, and y in the others.
func (b *body) whereActive(x, y vector) vector {
	if b.active == b.all {
		return x
	}
	return b.blend(predicate{mask: b.convert(b.typeOf(x[0]).Integer(), vector{b.active})}, x, y)
}

// test returns the lanes in which a condition of the source holds, as a predicate for values of type t.
func (b *body) test(c ir.Cond, t ir.Type) predicate {
	t = t.Integer()
	if b.isUniform(c) {
		return predicate{mask: b.splat(b.choose(b.onBases(c), b.constant(t, 1<<64-1), b.constant(t, 0)))}
	}
	p := b.comparison(c.Test, b.values[c.X].vector, b.values[c.Y].vector)
	return predicate{mask: b.convert(t, p.mask), isInverted: p.isInverted != c.Negated}
}

// selection emits a Select whose result is varying. One that picks an operand of its comparison needs no mask.
func (b *body) selection(in *ir.Instr) vector {
	t, c, chosen, other := b.source.TypeOf(in.Dst), in.Cond, in.A, in.B
	if c.Negated {
		chosen, other = other, chosen
	}
	x, y := b.values[chosen].vector, b.values[other].vector
	picksLesser, picksGreater := chosen == c.X && other == c.Y, chosen == c.Y && other == c.X
	ordersIntegers := t == ir.I32 && (c.Test == ir.Less || c.Test == ir.AtMost)
	ordersFloats := t.IsFloat() && c.Test == ir.Less
	switch {
	case ordersIntegers && picksLesser:
		return b.apply(ir.Min, x, y)
	case ordersIntegers && picksGreater:
		return b.apply(ir.Max, x, y)
	case ordersFloats && picksLesser:
		return b.apply(Lesser, x, y)
	case ordersFloats && picksGreater:
		return b.apply(Greater, x, y)
	}
	return b.blend(b.test(c, t), b.values[in.A].vector, b.values[in.B].vector)
}
