package spmd

import "idlemesh/gpu/device/internal/custom/ir"

// convert emits a Convert. It returns x if that has the type already.
func (e *emitter) convert(to ir.Type, x vector) vector {
	switch from := e.typeOf(x[0]); {
	case from == to:
		return x
	case from == ir.I64 && to == ir.F32:
		return e.convert(to, e.convert(ir.F64, e.fitFloat64(x)))
	case from == ir.I64 && to == ir.F64: // Both words are exact, so only their sum is rounded.
		low, high := e.split(x)
		return e.apply(ir.Add, e.applyFloat(ir.Mul, e.convert(to, high), 1<<32), e.fromUnsigned(low))
	case to == ir.I64 && from.IsFloat():
		whole := e.unary(ir.Trunc, e.convert(ir.F64, x))
		high := e.unary(ir.Floor, e.applyFloat(ir.Mul, whole, 1.0/(1<<32)))
		low := e.apply(ir.Sub, whole, e.applyFloat(ir.Mul, high, 1<<32))
		return e.join(e.toUnsigned(low), e.convert(ir.I32, high))
	case to.Bits() > from.Bits():
		return e.widen(ir.Convert, to, x[0])
	}
	return vector{e.compute(to, true, ir.Instr{Op: ir.Convert, A: x[0], B: x[1]})}
}

// widen emits a Convert or an ExtendU of 32-bit lanes to 64 bits.
func (e *emitter) widen(op ir.Op, to ir.Type, x ir.Reg) vector {
	return build(to, func(half int) ir.Reg { return e.compute(to, true, ir.Instr{Op: op, A: x, Lane: uint8(half)}) })
}

// split returns the words of 64-bit lanes.
func (e *emitter) split(x vector) (low, high vector) {
	x = e.reinterpret(ir.I64, x)
	return e.convert(ir.I32, x), e.convert(ir.I32, e.shiftBy(ir.ShrU, x, 32))
}

// join is the inverse of split.
func (e *emitter) join(low, high vector) vector {
	return e.apply(ir.Or, e.widen(ir.ExtendU, ir.I64, low[0]), e.shiftBy(ir.Shl, e.widen(ir.ExtendU, ir.I64, high[0]), 32))
}

func (e *emitter) applyFloat(op ir.Op, x vector, constant float64) vector {
	return e.applyWith(op, x, ir.F64.Round(constant))
}

// fromUnsigned converts an unsigned I32 to float64.
func (e *emitter) fromUnsigned(x vector) vector {
	return e.applyFloat(ir.Add, e.convert(ir.F64, e.applyWith(ir.Xor, x, 1<<31)), 1<<31)
}

// toUnsigned converts a whole float64 to an unsigned I32.
func (e *emitter) toUnsigned(x vector) vector {
	return e.applyWith(ir.Xor, e.convert(ir.I32, e.applyFloat(ir.Sub, x, 1<<31)), 1<<31)
}

// fitFloat64 returns an I64 that a float64 holds exactly, and that rounds to the same float32 as x. A large number
// loses its low bits, and the next bit records whether one of them was set.
func (e *emitter) fitFloat64(x vector) vector {
	const exact, lowBits = 1 << 53, 1<<11 - 1
	isSmall := e.comparison(ir.LessU, e.applyWith(ir.Add, x, exact), e.filled(ir.I64, 2*exact))
	sticky := e.applyWith(ir.Add, e.applyWith(ir.And, x, lowBits), lowBits)
	return e.blend(isSmall, x, e.applyWith(AndNot, e.apply(ir.Or, x, sticky), lowBits))
}
