package spmd

import (
	"math"
	"math/bits"

	"idlemesh/gpu/device/internal/custom/ir"
)

// This file builds the operations of package ir from the few that a back end must have for vectors.

// A vector holds a value for each item of a gang. Values of 32 bits take only the first register.
type vector [2]ir.Reg

func halvesOf(t ir.Type) int { return t.Bits() / 32 }

// build returns a vector of type t, given a function that computes each of its registers.
func build(t ir.Type, register func(half int) ir.Reg) (v vector) {
	for half := range halvesOf(t) {
		v[half] = register(half)
	}
	return v
}

// splat returns a vector with a scalar in all lanes.
func (e *emitter) splat(scalar ir.Reg) vector {
	t := e.typeOf(scalar)
	r := e.compute(t, true, ir.Instr{Op: Splat, A: scalar})
	return build(t, func(int) ir.Reg { return r })
}

// filled returns a vector with a constant in all lanes.
func (e *emitter) filled(t ir.Type, bits uint64) vector { return e.splat(e.constant(t, bits)) }

// apply emits an operation that back ends have. The result has the type of x.
func (e *emitter) apply(op ir.Op, x, y vector) vector {
	t := e.typeOf(x[0])
	return build(t, func(half int) ir.Reg { return e.compute(t, true, ir.Instr{Op: op, A: x[half], B: y[half]}) })
}

// applyWith is like apply, with a constant as the second operand.
func (e *emitter) applyWith(op ir.Op, x vector, bits uint64) vector {
	return e.apply(op, x, e.filled(e.typeOf(x[0]), bits))
}

// reinterpret returns the bits of x as another type of the same width.
func (e *emitter) reinterpret(t ir.Type, x vector) vector {
	if e.typeOf(x[0]) == t {
		return x
	}
	return build(t, func(half int) ir.Reg { return e.compute(t, true, ir.Instr{Op: ir.Move, A: x[half]}) })
}

func (e *emitter) unary(op ir.Op, x vector) vector {
	t := e.typeOf(x[0])
	switch op {
	case ir.Neg:
		return e.applyWith(ir.Xor, x, t.SignBit())
	case ir.Abs:
		return e.applyWith(ir.And, x, t.SignBit()-1)
	case ir.Canonical:
		return e.blend(e.comparison(ir.Equal, x, x), x, e.filled(t, ir.CanonicalNaN(t)))
	}
	return e.apply(op, x, vector{})
}

// binary emits any operation with two operands but a division of I64.
func (e *emitter) binary(op ir.Op, x, y vector) vector {
	t := e.typeOf(x[0])
	switch {
	case op == ir.Mul && t == ir.I64:
		cross := e.apply(ir.Add, e.apply(MulLow, e.shiftBy(ir.ShrU, x, 32), y), e.apply(MulLow, x, e.shiftBy(ir.ShrU, y, 32)))
		return e.apply(ir.Add, e.apply(MulLow, x, y), e.shiftBy(ir.Shl, cross, 32))
	case isDivision(op) && !t.IsFloat():
		return e.divide(op, x, y)
	case op >= ir.Shl && op <= ir.Rotr:
		mask := uint64(t.Bits() - 1)
		return e.shift(op, x, e.applyWith(ir.And, y, mask), e.applyWith(ir.And, e.apply(ir.Sub, e.filled(t, 0), y), mask))
	}
	return e.apply(op, x, y)
}

// shiftBy emits a shift or a rotation by a constant.
func (e *emitter) shiftBy(op ir.Op, x vector, count uint64) vector {
	width := uint32(e.typeOf(x[0]).Bits())
	n := uint32(count) % width
	if n == 0 {
		return x
	}
	return e.shift(op, x, vector{e.word(n), e.word(n)}, vector{e.word(width - n), e.word(width - n)})
}

// shift emits a shift or a rotation. The rest is the count of the same rotation in the other direction.
func (e *emitter) shift(op ir.Op, x, count, rest vector) vector {
	switch t := e.typeOf(x[0]); {
	case op == ir.Rotl:
		return e.apply(ir.Or, e.apply(ir.Shl, x, count), e.apply(ir.ShrU, x, rest))
	case op == ir.Rotr:
		return e.apply(ir.Or, e.apply(ir.ShrU, x, count), e.apply(ir.Shl, x, rest))
	case op == ir.Shr && t == ir.I64: // A bias makes the number unsigned.
		bias := e.filled(t, t.SignBit())
		return e.apply(ir.Sub, e.apply(ir.ShrU, e.apply(ir.Xor, x, bias), count), e.apply(ir.ShrU, bias, count))
	}
	return e.apply(op, x, count)
}

// divide emits a division or a remainder of I32. It divides in float64, whose rounding cannot reach the next integer,
// and which does not trap in an inactive lane.
func (e *emitter) divide(op ir.Op, x, y vector) vector {
	var quotient vector
	if op == ir.Div || op == ir.Rem {
		quotient = e.convert(ir.I32, e.apply(ir.Div, e.convert(ir.F64, x), e.convert(ir.F64, y)))
	} else {
		quotient = e.toUnsigned(e.unary(ir.Trunc, e.apply(ir.Div, e.fromUnsigned(x), e.fromUnsigned(y))))
	}
	if op >= ir.Rem {
		return e.apply(ir.Sub, x, e.apply(ir.Mul, quotient, y))
	}
	return quotient
}

// reciprocalOf returns 2^shift/divisor, rounded up. Its error is less than the divisor, so it cannot reach the quotient
// of a number up to 2^width.
func reciprocalOf(divisor, width uint64) (factor, shift uint64) {
	shift = width + uint64(bits.Len64(divisor-1))
	return 1<<shift/divisor + 1, shift
}

// divideBy is like divide for signed numbers and a constant above 1, but multiplies. If width is not zero, the numbers
// are natural and have at most so many bits.
func (e *emitter) divideBy(op ir.Op, x vector, divisor, width uint64) vector {
	const maxNarrow = 15 // The product of such a number with its reciprocal fits a lane.
	var quotient vector
	switch {
	case width == 0:
		sign := e.shiftBy(ir.Shr, x, 31)
		withSign := func(v vector) vector { return e.apply(ir.Sub, e.apply(ir.Xor, v, sign), sign) }
		quotient = withSign(e.divideMagnitudes(withSign(x), divisor))
	case width <= maxNarrow && divisor <= 1<<maxNarrow:
		factor, shift := reciprocalOf(divisor, width)
		quotient = e.shiftBy(ir.ShrU, e.applyWith(ir.Mul, x, factor), shift)
	default:
		quotient = e.divideMagnitudes(x, divisor)
	}
	if op == ir.Rem {
		return e.apply(ir.Sub, x, e.applyWith(ir.Mul, quotient, divisor))
	}
	return quotient
}

// divideMagnitudes divides unsigned numbers of up to 2^31. It multiplies the even and the odd lanes in 64 bits.
func (e *emitter) divideMagnitudes(x vector, divisor uint64) vector {
	factor, shift := reciprocalOf(divisor, 31)
	pairs := e.compute(ir.I64, true, ir.Instr{Op: ir.Move, A: x[0]})
	times := func(v vector) vector { return e.applyWith(MulLow, v, factor) }
	even := e.shiftBy(ir.ShrU, times(vector{pairs, pairs}), 32)
	odd := e.applyWith(AndNot, times(e.shiftBy(ir.ShrU, vector{pairs, pairs}, 32)), math.MaxUint32)
	high := e.compute(ir.I32, true, ir.Instr{Op: ir.Move, A: e.apply(ir.Or, even, odd)[0]})
	return e.shiftBy(ir.ShrU, vector{high}, shift-32)
}

// A predicate says for each lane whether something holds.
type predicate struct {
	mask       vector
	isInverted bool // It holds outside the mask.
}

func (p predicate) not() predicate { return predicate{p.mask, !p.isInverted} }

// comparison returns the outcome of a test, in lanes of the operands' width.
func (e *emitter) comparison(test ir.Test, x, y vector) predicate {
	t := e.typeOf(x[0])
	switch {
	case test >= ir.LessU:
		x, y = e.applyWith(ir.Xor, x, t.SignBit()), e.applyWith(ir.Xor, y, t.SignBit())
		return e.comparison(test-ir.LessU+ir.Less, x, y)
	case test == ir.AtMost && !t.IsFloat():
		return e.comparison(ir.Less, y, x).not()
	}
	return predicate{mask: build(t, func(half int) ir.Reg {
		return e.compute(t.Integer(), true, ir.Instr{Op: Compare, Cond: ir.Cond{Test: test, X: x[half], Y: y[half]}})
	})}
}

// blend returns x in the lanes where a predicate holds, and y in the others.
func (e *emitter) blend(p predicate, x, y vector) vector {
	if p.isInverted {
		x, y = y, x
	}
	t := e.typeOf(x[0])
	switch zero := e.filled(t, 0); zero {
	case x:
		return e.apply(AndNot, y, p.mask)
	case y:
		return e.apply(ir.And, x, p.mask)
	}
	return build(t, func(half int) ir.Reg {
		return e.compute(t, true, ir.Instr{Op: Blend, A: x[half], B: y[half], Cond: ir.Cond{X: p.mask[half]}})
	})
}
