package spmd

import (
	"math"

	"idlemesh/gpu/device/internal/custom/ir"
)

// A body emits one copy of the kernel's code.
type body struct {
	*gang
	divergence
	masks

	speculatesBefore int       // the position from which on the copy has no guards
	ifNotLinear      *fallback // takes a gang in which a value is not linear
	ifDivergent      *fallback // takes one that disagrees on a jump; nil if the copy masks all such jumps

	values []value // for each register of the source
	chunks map[chunkKey][]ir.Reg
}

// A value stands for a register of the source.
type value struct {
	vector vector
	base   ir.Reg // zero unless the value is linear
	stride int64
}

// A fallback is a more general copy of the code, in which a gang starts again if a guard fails.
type fallback struct {
	label  uint32
	isUsed bool
}

// run emits the copy. It returns false if the source is too large.
func (b *body) run() bool {
	if !b.analyze() {
		return false
	}
	b.values, b.chunks = make([]value, len(b.source.Registers)), map[chunkKey][]ir.Reg{}
	for r, register := range b.source.Registers {
		switch {
		case register.IsConst:
			b.values[r] = b.linearValue(b.constant(register.Type, register.Bits), 0)
		case r != 0 && b.isVariable(ir.Reg(r)):
			b.values[r] = b.newValue(register.Type, b.shapes[r])
		}
	}
	if b.source.KeepsRows {
		b.copyRows(false)
	}
	b.startMasks()
	for i := range b.source.Code {
		b.prepareMasks(i)
		b.instruction(i)
		if len(b.out.Code) > maxCode {
			return false
		}
	}
	return true
}

func (b *body) isVariable(r ir.Reg) bool { return b.flow.assignments[r] > 1 || b.isBlended[r] }

// newValue returns variables for a value.
func (b *body) newValue(t ir.Type, s shape) value {
	v := value{stride: s.stride}
	if s.isLinear {
		v.base = b.newRegister(t, false, variable)
	}
	v.vector = build(t, func(int) ir.Reg { return b.newRegister(t, true, variable) })
	return v
}

// linearValue returns the value with a base and a stride. Its vector costs nothing unless it is used.
func (b *body) linearValue(base ir.Reg, stride int64) value {
	v := value{vector: b.splat(base), base: base, stride: stride}
	if stride == 0 {
		return v
	}
	t := b.typeOf(base)
	key := ir.Register{Type: t, Bits: uint64(stride)}
	if b.steps[key] == (vector{}) {
		b.steps[key] = b.binary(ir.Mul, b.convert(t, vector{b.laneNumbers}), b.filled(t, key.Bits))
	}
	v.vector = b.apply(ir.Add, v.vector, b.steps[key])
	return v
}

// onBases returns a condition of the source for the bases of its operands.
func (b *body) onBases(c ir.Cond) ir.Cond {
	c.X, c.Y = b.values[c.X].base, b.values[c.Y].base
	return c
}

func (b *body) instruction(i int) {
	switch in := &b.source.Code[i]; in.Op {
	case ir.Label:
		b.label(i, in.Imm)
	case ir.Loop:
		b.loop(i, in.Imm)
	case ir.EndLoop:
		b.emit(*in)
	case ir.Jump:
		b.jump(i, in)
	case ir.Stop:
		if !b.isCheckedLater(i) {
			b.stop(i, in.Cond)
		}
	case ir.Store:
		b.storePrivate(in)
	case ir.Accumulate:
		b.accumulate(in)
	case ir.Return:
		b.move(b.fuelLeft, b.values[in.A].vector[0])
	default:
		b.assign(i, in.Dst, b.evaluate(i, in))
	}
}

// evaluate emits an instruction that has a result.
func (b *body) evaluate(i int, in *ir.Instr) value {
	t, x, y, s := b.source.TypeOf(in.Dst), b.values[in.A], b.values[in.B], b.shapeOf(i)
	switch {
	case in.Op == ir.Move:
		return x
	case in.Op == ir.Item:
		return b.linearValue(b.firstItem, 1)
	case !s.isLinear:
		return value{vector: b.evaluateVarying(i, in)}
	}
	b.guardLinear(in)
	scalar := *in
	scalar.Dst, scalar.A, scalar.B, scalar.Cond = 0, x.base, y.base, b.onBases(in.Cond)
	switch {
	case in.Op == ir.Load:
		return b.linearValue(b.define(t, false, scalar), 0)
	case in.Op >= ir.Add && in.Op <= ir.RemU:
		return b.linearValue(b.scalarOf(in.Op, x.base, y.base), s.stride)
	}
	return b.linearValue(b.compute(t, false, scalar), s.stride)
}

func (b *body) evaluateVarying(i int, in *ir.Instr) vector {
	t, x, y := b.source.TypeOf(in.Dst), b.values[in.A].vector, b.values[in.B].vector
	count, hasConstantB := b.constValue(b.values[in.B].base)
	switch op := in.Op; {
	case op == ir.Load:
		return b.load(i, in)
	case op == ir.Select:
		return b.selection(in)
	case op == ir.Convert:
		return b.convert(t, x)
	case op == ir.ExtendU:
		return b.widen(ir.ExtendU, t, x[0])
	case op == ir.Bitcast:
		return b.reinterpret(t, x)
	case op >= ir.Clz && op <= ir.Popcnt, t == ir.I64 && isDivision(op):
		return b.laneByLane(op, x, y)
	case t == ir.I32 && (op == ir.Div || op == ir.Rem) && hasConstantB && count >= 2 && count <= math.MaxInt32:
		return b.divideBy(op, x, count, uint64(in.Imm))
	case in.B == 0:
		return b.unary(op, x)
	case op >= ir.Shl && op <= ir.Rotr && hasConstantB:
		return b.shiftBy(op, x, count)
	}
	return b.binary(in.Op, x, y)
}

// assign gives a register of the source the result of the instruction at a position.
func (b *body) assign(i int, r ir.Reg, v value) {
	if !b.isVariable(r) {
		// Only a variable can change while another register still needs its old value.
		for _, part := range []*ir.Reg{&v.base, &v.vector[0], &v.vector[1]} {
			if b.roles[*part] == variable {
				*part = b.snapshot(*part)
			}
		}
		b.values[r] = v
		return
	}
	to := b.values[r]
	if to.base != 0 {
		b.move(to.base, v.base)
	}
	if b.blends[i] {
		v.vector = b.whereActive(v.vector, to.vector)
	}
	for half := range halvesOf(b.source.TypeOf(r)) {
		b.move(to.vector[half], v.vector[half])
	}
}

// snapshot returns a copy of a variable.
func (e *emitter) snapshot(r ir.Reg) ir.Reg {
	return e.define(e.typeOf(r), e.out.IsVector[r], ir.Instr{Op: ir.Move, A: r})
}

// isCheckedLater reports whether the instruction at a position checks the fuel, and another such check follows before
// any jump or accumulation. Fuel only falls, so the gang would give up there too.
func (b *body) isCheckedLater(i int) bool {
	checksFuel := func(in ir.Instr) bool { return in.Op == ir.Stop && ir.Fault(in.Imm).Kind() == ir.OutOfFuel }
	if !checksFuel(b.source.Code[i]) {
		return false
	}
	for _, in := range b.source.Code[i+1:] {
		if checksFuel(in) || in.Dst == 0 && in.Op != ir.Stop && in.Op != ir.Store {
			return checksFuel(in)
		}
	}
	return false
}

// stop emits a check, at which the gang gives up if an active item faults.
func (b *body) stop(i int, c ir.Cond) {
	if b.isUniform(c) {
		b.jumpIf(b.onBases(c), b.giveUp)
		b.isReached = c.Test != ir.Always
		return
	}
	// A check of bounds passes if its index, plus a margin, is at most a limit.
	index, limit, isStrict := b.values[c.X], b.values[c.Y], c.Test == ir.LessU
	if !c.Negated {
		index, limit, isStrict = limit, index, !isStrict
	}
	isScalar := c.Test >= ir.LessU && index.base != 0 && limit.base != 0 && limit.stride == 0
	margin := uint64(0)
	if isStrict {
		margin = 1
	}
	switch {
	case isScalar && b.active == b.all:
		b.jumpIf(b.allAtMost(index, margin, limit.base).Not(), b.giveUp)
	case isScalar && i < b.speculatesBefore: // The lane that fails may be inactive.
		b.guard(b.ifNotLinear, b.allAtMost(index, margin, limit.base))
	default:
		b.jumpIf(b.isEmpty(b.activeWhere(b.test(c, ir.I32))).Not(), b.giveUp)
	}
}
