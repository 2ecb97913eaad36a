package native

import "idlemesh/gpu/device/internal/custom/ir"

// integer emits an integer operation that leaves its result in dst.
func (g *generator) integer(in *ir.Instr, dst register) {
	t, x := g.program.TypeOf(in.Dst), g.read(in.A, spareA)
	switch y := g.program.Registers[in.B]; {
	case in.Op == ir.Clz:
		g.op(sized(opLeadingZeros, t), dst, x, 0)
	case in.Op == ir.Ctz:
		g.op(sized(opReverseBits, t), dst, x, 0)
		g.op(sized(opLeadingZeros, t), dst, dst, 0)
	case in.Op == ir.Popcnt: // Only vector registers can count bits.
		g.op(opFromGeneral|wideIntegers|wideFloats, spareA, x, 0)
		g.op(opCountBits, spareA, spareA, 0)
		g.op(opSumBytes, spareA, spareA, 0)
		g.op(opToGeneral, dst, spareA, 0)
	case in.Op == ir.Add && y.IsConst && y.Bits <= maxImm:
		g.opImm(sized(opAddImm, t), dst, x, y.Bits)
	case in.Op == ir.Add && y.IsConst && t.Wrap(-y.Bits) <= maxImm:
		g.opImm(sized(opSubImm, t), dst, x, t.Wrap(-y.Bits))
	default:
		g.twoIntegers(in.Op, t, dst, x, g.read(in.B, spareB))
	}
}

// twoIntegers emits dst = x op y. Arm64 has no remainder and no left rotation, so each takes two instructions.
func (g *generator) twoIntegers(op ir.Op, t ir.Type, dst, x, y register) {
	instruction := sized([...]opcode{
		ir.Add: opAdd, ir.Sub: opSub, ir.Mul: opMultiply, ir.Div: opDivide, ir.DivU: opDivideU, ir.Rem: opDivide,
		ir.RemU: opDivideU, ir.And: opAnd, ir.Or: opOr, ir.Xor: opXor, ir.Shl: opShiftLeft, ir.Shr: opShiftRight,
		ir.ShrU: opShiftRightU, ir.Rotl: opRotateRight, ir.Rotr: opRotateRight,
	}[op], t)
	switch op {
	case ir.Rem, ir.RemU:
		g.op(instruction, spareC, x, y)
		g.op(sized(opMultiplySub, t)|opcode(x)<<10, dst, spareC, y)
	case ir.Rotl:
		g.op(sized(opSub, t), spareC, zeroReg, y)
		g.op(instruction, dst, x, spareC)
	default:
		g.op(instruction, dst, x, y)
	}
}

// float emits a floating-point operation that leaves its result in dst.
func (g *generator) float(in *ir.Instr, dst register) {
	t, x := g.program.TypeOf(in.Dst), g.read(in.A, spareA)
	if in.Op == ir.Canonical {
		g.op(sized(opFloatCompare, t), 0, x, x)
		g.loadSlot(spareB, t, g.constantSlot(ir.CanonicalNaN(t)))
		g.choose(t, unordered, dst, spareB, x)
		return
	}
	var y register
	if in.B != 0 {
		y = g.read(in.B, spareB)
	}
	g.op(sized([...]opcode{
		ir.Add: opFloatAdd, ir.Sub: opFloatSub, ir.Mul: opFloatMul, ir.Div: opFloatDiv, ir.Min: opFloatMin,
		ir.Max: opFloatMax, ir.Sqrt: opFloatSqrt, ir.Neg: opFloatNeg, ir.Abs: opFloatAbs, ir.Ceil: opCeil,
		ir.Floor: opFloor, ir.Trunc: opTrunc, ir.Nearest: opNearest,
	}[in.Op], t), dst, x, y)
}

// convert emits a conversion between two types that leaves its result in dst.
func (g *generator) convert(in *ir.Instr, dst register) {
	to, from, x := g.program.TypeOf(in.Dst), g.program.TypeOf(in.A), g.read(in.A, spareA)
	between := func(op opcode) { g.op(sized(sized(op, to), from), dst, x, 0) }
	switch {
	case in.Op == ir.Bitcast && to.IsFloat():
		between(opFromGeneral)
	case in.Op == ir.Bitcast:
		between(opToGeneral)
	case from == ir.F32 && to == ir.F64:
		g.op(opPromote, dst, x, 0)
	case from == ir.F64 && to == ir.F32:
		g.op(opDemote, dst, x, 0)
	case from.IsFloat():
		between(opToInteger)
	case to.IsFloat():
		between(opFromInteger)
	case in.Op == ir.Convert && to == ir.I64:
		g.op(opSignExtend, dst, x, 0)
	default:
		g.op(opOr, dst, zeroReg, x)
	}
}
