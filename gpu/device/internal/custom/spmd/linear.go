package spmd

import (
	"math"
	"math/bits"

	"idlemesh/gpu/device/internal/custom/ir"
)

// A shape says how a value differs between the active lanes. If it is linear, lane i has base + i·stride, which wraps.
// The base need not be the value of any item, because the first lane may be inactive.
type shape struct {
	isKnown, isLinear bool
	stride            int64
}

var (
	uniform = shape{isKnown: true, isLinear: true}
	varying = shape{isKnown: true}
)

// maxStride keeps the distance between a gang's first and last value far from an overflow.
const maxStride = 1 << 20

func linear(t ir.Type, stride uint64) shape {
	signed := t.Signed(stride)
	if signed < -maxStride || signed > maxStride {
		return varying
	}
	return shape{isKnown: true, isLinear: true, stride: signed}
}

func isPrivate(w ir.Window) bool { return w == ir.Stack || w == ir.Row }

// shapeOf returns the shape of the result of the instruction at a position. If that is linear, its base is the result
// of the same instruction on the operands' bases, provided that the guards from guardLinear pass.
func (b *body) shapeOf(i int) shape {
	in := &b.source.Code[i]
	isUniform := true
	for _, r := range in.Sources() {
		if !b.shapes[*r].isLinear {
			return varying
		}
		isUniform = isUniform && b.shapes[*r] == uniform
	}
	t := b.source.TypeOf(in.Dst)
	switch {
	case in.Op == ir.Item:
		return linear(t, 1)
	case in.Op == ir.Load && isPrivate(in.Window):
		return varying
	case isUniform:
		return uniform
	case t.IsFloat():
		return varying
	}
	if s := b.provenShape(in); s.isLinear || i >= b.speculatesBefore {
		return s
	}
	return b.guessedShape(in)
}

// provenShape returns the shape that an integer has in every gang, given that the operands are linear.
func (b *body) provenShape(in *ir.Instr) shape {
	t, x, y := b.source.TypeOf(in.Dst), uint64(b.shapes[in.A].stride), uint64(b.shapes[in.B].stride)
	c := b.source.Registers[in.B]
	switch {
	case in.Op == ir.Add, in.Op == ir.Sub:
		return linear(t, ir.Evaluate(in.Op, t, t, x, y))
	case (in.Op == ir.Mul || in.Op == ir.Shl) && c.IsConst:
		return linear(t, ir.Evaluate(in.Op, t, t, x, c.Bits))
	case in.Op == ir.Move, in.Op == ir.Convert && t == ir.I32, in.Op == ir.Select && x == y && b.isUniform(in.Cond):
		return linear(t, x)
	case in.Op == ir.And && c.IsConst && bits.Len64(c.Bits) <= bits.TrailingZeros64(x):
		return uniform
	}
	return varying
}

// guessedShape returns the shape that an integer is likely to have, given that the operands are linear.
func (b *body) guessedShape(in *ir.Instr) shape {
	x, y := b.shapes[in.A], b.shapes[in.B]
	switch in.Op {
	case ir.Convert, ir.ExtendU:
		return x
	case ir.Select: // An index that is clamped or that wraps around is linear except at the edges.
		switch {
		case !b.flow.feedsAddress[in.Dst] || b.isUniform(in.Cond):
		case x == y, y == uniform:
			return x
		case x == uniform:
			return y
		}
		return varying
	}
	d, ok := b.divisionOf(in)
	// The guess is wrong in one gang for each quotient, unless those start with a gang.
	const leastGangs = 4
	width := uint64(max(x.stride, -x.stride)) * uint64(b.lanes)
	switch {
	case !ok, d.divisor != 0 && d.divisor < leastGangs*width && d.divisor%width != 0:
		return varying
	case d.isRemainder:
		return x
	}
	return uniform
}

// A division is an instruction whose result depends only on the quotient or the remainder of A by a uniform.
type division struct {
	divisor     uint64 // zero if it is not constant
	isRemainder bool
}

func (b *body) divisionOf(in *ir.Instr) (d division, ok bool) {
	t, c := b.source.TypeOf(in.Dst), b.source.Registers[in.B]
	switch {
	case isDivision(in.Op):
		return division{c.Bits, in.Op >= ir.Rem}, b.shapes[in.B] == uniform
	case !c.IsConst:
		return d, false
	case in.Op == ir.Shr, in.Op == ir.ShrU:
		return division{divisor: 1 << (c.Bits % uint64(t.Bits()))}, true
	case in.Op == ir.And && bits.OnesCount64(t.Wrap(c.Bits+1)) == 1:
		return division{c.Bits + 1, true}, true
	}
	return division{divisor: c.Bits & -c.Bits}, in.Op == ir.And && c.Bits != 0
}

// guardLinear emits the guards on which the shape of an instruction's result depends.
func (b *body) guardLinear(in *ir.Instr) {
	x := b.values[in.A]
	switch {
	case x.stride == 0 && b.values[in.B].stride == 0 && b.isUniform(in.Cond), b.provenShape(in).isLinear:
	case in.Op == ir.Convert, in.Op == ir.ExtendU:
		b.guardNoOverflow(x, in.Op == ir.Convert)
	case in.Op == ir.Select:
		b.guardSelect(in)
	default:
		b.guardQuotient(in)
	}
}

// extent returns the value at the lower end of a linear one's lanes, and the distance to the other end.
func (b *body) extent(x value) (low ir.Reg, distance uint64) {
	last := x.stride * int64(b.lanes-1)
	return b.with(ir.Add, x.base, uint64(min(last, 0))), uint64(max(last, -last))
}

// guard continues in another copy unless a scalar condition holds.
func (b *body) guard(otherwise *fallback, c ir.Cond) {
	otherwise.isUsed = true
	b.leaveIf(c.Not(), otherwise.label)
}

// guardNoOverflow requires that a linear value does not wrap between its lanes.
func (b *body) guardNoOverflow(x value, isSigned bool) {
	low, distance := b.extent(x)
	switch {
	case distance == 0:
	case isSigned:
		b.guard(b.ifNotLinear, b.compare(ir.AtMost, low, b.typeOf(low).SignBit()-1-distance))
	default:
		b.guard(b.ifNotLinear, b.compare(ir.AtMostU, low, math.MaxUint64-distance))
	}
}

// allAtMost returns a condition under which all lanes of a linear value, plus a margin, are at most an unsigned limit.
func (b *body) allAtMost(x value, margin uint64, limit ir.Reg) ir.Cond {
	low, distance := b.extent(x)
	return ir.Cond{Test: ir.LessU, X: low, Y: b.roomFor(distance+margin, limit)}
}

// roomFor returns the number of positions at which some bytes end within an unsigned limit.
func (e *emitter) roomFor(bytes uint64, limit ir.Reg) ir.Reg {
	return e.choose(e.compare(ir.LessU, limit, bytes), e.constant(e.typeOf(limit), 0), e.with(ir.Add, limit, 1-bytes))
}

// guardQuotient requires that all lanes of a division have the same quotient.
func (b *body) guardQuotient(in *ir.Instr) {
	x, y := b.values[in.A], b.values[in.B]
	low, distance := b.extent(x)
	if !isDivision(in.Op) { // The divisor is a power of two, so a value can wrap only where the quotient changes.
		d, _ := b.divisionOf(in)
		b.guard(b.ifNotLinear, b.compare(ir.LessU, b.with(ir.And, low, d.divisor-1), d.divisor-distance))
		return
	}
	remainder, test, most := ir.RemU, ir.LessU, uint64(math.MaxUint64)
	if in.Op == ir.Div || in.Op == ir.Rem {
		remainder, test, most = ir.Rem, ir.Less, b.typeOf(low).SignBit()-1
	}
	b.guard(b.ifNotLinear, b.compare(ir.AtMostU, low, most-distance))
	b.guard(b.ifNotLinear, ir.Cond{Test: test, X: b.with(ir.Add, b.scalarOf(remainder, low, y.base), distance), Y: y.base})
}

// guardAgreement requires that a condition on linear values has the same outcome in all lanes. A test for equality of
// values with different strides must fail in all.
func (b *body) guardAgreement(otherwise *fallback, c ir.Cond) {
	x, y := b.values[c.X], b.values[c.Y]
	if c.Test != ir.Equal {
		b.guardNoOverflow(x, c.Test < ir.LessU)
		b.guardNoOverflow(y, c.Test < ir.LessU)
	}
	if x.stride == y.stride {
		return
	}
	// The outcome changes only where the difference passes zero.
	low, distance := b.extent(value{base: b.scalar(ir.Sub, x.base, y.base), stride: x.stride - y.stride})
	high := b.with(ir.Add, low, distance)
	switch c.Test {
	case ir.Equal:
		distance++
	case ir.AtMost, ir.AtMostU:
		high = b.with(ir.Add, high, math.MaxUint64)
	}
	b.guard(otherwise, b.compare(ir.LessU, high, distance).Not())
}

// guardSelect requires that all lanes choose the same operand, and that this one has the stride of the result.
func (b *body) guardSelect(in *ir.Instr) {
	b.guardAgreement(b.ifNotLinear, in.Cond)
	first := b.onBases(in.Cond)
	switch chosen, otherwise := b.values[in.A].stride, b.values[in.B].stride; {
	case chosen == otherwise:
	case otherwise == 0:
		b.guard(b.ifNotLinear, first)
	default:
		b.guard(b.ifNotLinear, first.Not())
	}
}

// scalarOf is like scalar, but divides by a constant without a division where it can.
func (b *body) scalarOf(op ir.Op, x, y ir.Reg) ir.Reg {
	divisor, isConst := b.constValue(y)
	if !isDivision(op) || !isConst || b.typeOf(x) != ir.I32 || divisor < 2 || divisor > math.MaxInt32 {
		return b.scalar(op, x, y)
	}
	factor, shift := reciprocalOf(divisor, 31)
	wide := func(op ir.Op) ir.Reg { return b.compute(ir.I64, false, ir.Instr{Op: op, A: x}) }
	var quotient ir.Reg
	if op == ir.Div || op == ir.Rem {
		quotient = b.with(ir.Shr, b.with(ir.Mul, wide(ir.Convert), factor), shift)
		quotient = b.scalar(ir.Sub, quotient, b.with(ir.Shr, wide(ir.Convert), 63))
	} else { // The factor has 33 bits, of which the highest is added separately.
		quotient = b.with(ir.ShrU, b.with(ir.Mul, wide(ir.ExtendU), 2<<shift/divisor+1-1<<32), 32)
		quotient = b.with(ir.ShrU, b.scalar(ir.Add, quotient, wide(ir.ExtendU)), shift-31)
	}
	quotient = b.compute(ir.I32, false, ir.Instr{Op: ir.Convert, A: quotient})
	if op >= ir.Rem {
		return b.scalar(ir.Sub, x, b.with(ir.Mul, quotient, divisor))
	}
	return quotient
}
