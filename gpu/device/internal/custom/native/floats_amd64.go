package native

import "idlemesh/gpu/device/internal/custom/ir"

// These are predicates of vexPredicate.
const (
	isEqual     = 0
	isLess      = 1
	isAtMost    = 2
	isUnordered = 3
)

func predicateOf(test ir.Test) byte {
	return [...]byte{ir.Equal: isEqual, ir.Less: isLess, ir.AtMost: isAtMost}[test]
}

func roundingMode(op ir.Op) byte {
	return [...]byte{ir.Nearest: 0, ir.Floor: 1, ir.Ceil: 2, ir.Trunc: 3}[op]
}

// scalar returns the prefix of the instructions for one float of type t.
func scalar(t ir.Type) vexOp {
	if t == ir.F32 {
		return vexSingle
	}
	return vexDouble
}

// float emits a scalar floating-point operation that leaves its result in dst.
func (g *generator) float(in *ir.Instr, dst register) {
	if in.Op.IsCommutative() && g.locate(in.A).isMemory { // Only the second source can be in memory.
		in.A, in.B = in.B, in.A
	}
	t, x := g.program.TypeOf(in.Dst), g.read(in.A, xmmA)
	switch in.Op {
	case ir.Add, ir.Sub, ir.Mul, ir.Div:
		g.vex(scalar(t)+[...]vexOp{vexAdd, vexSub, vexMul, vexDiv}[in.Op-ir.Add], false, dst, x, g.locate(in.B))
	case ir.Sqrt:
		g.vex(scalar(t)+vexSqrt, false, dst, x, inRegister(x))
	case ir.Neg:
		g.vex(vexXor, false, dst, x, g.constant(t.SignBit()))
	case ir.Abs:
		g.vex(vexAnd, false, dst, x, g.constant(t.SignBit()-1))
	case ir.Min, ir.Max:
		g.extreme(in, dst, x)
	case ir.Canonical:
		done := g.newLabel()
		g.compareUnordered(t, x, inRegister(x))
		g.loadFrom(dst, t, inRegister(x))
		g.jump(noParity, done)
		g.loadFrom(dst, t, g.constant(ir.CanonicalNaN(t)))
		g.place(done)
	default:
		round := vexRoundSingle
		if t == ir.F64 {
			round = vexRoundDouble
		}
		g.vex(round, false, dst, x, inRegister(x))
		g.bytes(roundingMode(in.Op))
	}
}

// extreme emits Min or Max with Wasm's rules for NaN and signed zeros. The x86 instructions return their second operand
// for two zeros or a NaN, so extreme computes both operand orders and merges the results.
func (g *generator) extreme(in *ir.Instr, dst, x register) {
	t, y := g.program.TypeOf(in.Dst), g.locate(in.B)
	op, merge := scalar(t)+vexMin, vexOr
	if in.Op == ir.Max {
		op, merge = scalar(t)+vexMax, vexAnd
	}
	g.vex(op, false, xmmB, g.read(in.B, xmmB), inRegister(x))
	if in.Op == ir.Min {
		g.vex(op, false, xmmA, x, y)
		g.vex(merge, false, dst, xmmA, inRegister(xmmB))
		return
	}
	g.vex(op, false, xmmA, x, y)
	g.vex(merge, false, xmmB, xmmA, inRegister(xmmB))
	g.vex(scalar(t)+vexPredicate, false, xmmA, g.read(in.A, xmmA), y) // The last step may have lost a NaN.
	g.bytes(isUnordered)
	g.vex(vexOr, false, dst, xmmA, inRegister(xmmB))
}

// blend emits a Select without a jump. Its condition must compare floats of the result's type.
func (g *generator) blend(in *ir.Instr, dst register) {
	t, chosen, otherwise := g.program.TypeOf(in.Dst), in.A, in.B
	if in.Cond.Negated {
		chosen, otherwise = otherwise, chosen
	}
	g.vex(scalar(t)+vexPredicate, false, xmmB, g.read(in.Cond.X, xmmB), g.locate(in.Cond.Y))
	g.bytes(predicateOf(in.Cond.Test))
	op := vexBlendSingle
	if t == ir.F64 {
		op = vexBlendDouble
	}
	g.vex(op, false, dst, g.read(otherwise, xmmA), g.locate(chosen))
	g.bytes(byte(xmmB) << 4) // This names the mask.
}

func (g *generator) compareUnordered(t ir.Type, x register, y operand) {
	if t == ir.F32 {
		g.vex(vexCompareSingle, false, x, 0, y)
	} else {
		g.vex(vexCompareDouble, false, x, 0, y)
	}
}

// compareFloats returns the code under which the test of c holds. A NaN sets the flags of "below" and "equal".
func (g *generator) compareFloats(c ir.Cond) conditionCode {
	t, y := g.program.TypeOf(c.X), g.read(c.Y, xmmB)
	if c.Test == ir.Equal {
		g.vex(scalar(t)+vexPredicate, false, xmmB, y, g.locate(c.X))
		g.bytes(isEqual)
		g.vex(vexToGeneral, false, xmmB, 0, inRegister(rcx))
		g.opImm(opCompare, false, inRegister(rcx), 0)
		return notEqual
	}
	g.compareUnordered(t, y, g.locate(c.X))
	if c.Test == ir.Less {
		return above
	}
	return aboveOrEqual
}

// convert emits a conversion between two types that leaves its result in dst.
func (g *generator) convert(in *ir.Instr, dst register) {
	to, from := g.program.TypeOf(in.Dst), g.program.TypeOf(in.A)
	source := g.locate(in.A)
	switch {
	case in.Op == ir.Bitcast && to.IsFloat():
		g.vex(vexFromGeneral, g.isWide(in.A), dst, 0, source)
	case in.Op == ir.Bitcast:
		g.vex(vexToGeneral, g.isWide(in.A), g.read(in.A, xmmA), 0, inRegister(dst))
	case from.IsFloat() && to.IsFloat():
		x := g.read(in.A, xmmA)
		g.vex(scalar(from)+vexToOther, false, dst, x, inRegister(x))
	case from.IsFloat():
		g.vex(scalar(from)+vexToInt, g.isWide(in.Dst), dst, 0, source)
	case to.IsFloat(): // The result would otherwise wait for the last value of its register.
		g.vex(vexXor, false, xmmB, xmmB, inRegister(xmmB))
		g.vex(scalar(to)+vexFromInt, g.isWide(in.A), dst, xmmB, source)
	case in.Op == ir.Convert && to == ir.I64:
		g.op(opSignExtend, true, dst, source)
	default:
		g.op(opLoad, false, dst, source)
	}
}
