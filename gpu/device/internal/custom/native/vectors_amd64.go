package native

import "idlemesh/gpu/device/internal/custom/ir"

// These instructions work on all lanes. The first group is added to the result of floatKind.
const (
	vexSignBits = 0x50

	vexLong         vexOp = 0x040000 // makes an instruction take registers of 32 bytes
	vexPackedDouble vexOp = 0x010100
	vexAdd32        vexOp = 0x0101fe
	vexAdd64        vexOp = 0x0101d4
	vexSub32        vexOp = 0x0101fa
	vexSub64        vexOp = 0x0101fb
	vexMul32        vexOp = 0x010240
	vexAndBits      vexOp = 0x0101db
	vexOrBits       vexOp = 0x0101eb
	vexXorBits      vexOp = 0x0101ef
	vexShiftRightU  vexOp = 0x010245
	vexShiftRight32 vexOp = 0x010246
	vexShiftLeft    vexOp = 0x010247
	vexEqual32      vexOp = 0x010176
	vexEqual64      vexOp = 0x010229
	vexGreater32    vexOp = 0x010166
	vexGreater64    vexOp = 0x010237
	vexMin32        vexOp = 0x010239
	vexMax32        vexOp = 0x01023d
	vexRoundLanes   vexOp = 0x010308 // The next opcode is for 64 bits, as with vexBroadcast and vexBlendSingle.
	vexBroadcast    vexOp = 0x010258
	vexInsert       vexOp = 0x010322
	vexInsertHalf   vexOp = 0x010318 | vexLong
	vexExtractHalf  vexOp = 0x010319 | vexLong
	vexShuffle      vexOp = 0x0001c6
	vexSignExtend   vexOp = 0x010225 | vexLong
	vexZeroExtend   vexOp = 0x010235 | vexLong
	vexI32ToF32     vexOp = 0x00015b
	vexF32ToI32     vexOp = 0x02015b
	vexI32ToF64     vexOp = 0x0201e6 | vexLong
	vexF64ToI32     vexOp = 0x0101e6 | vexLong
	vexF32ToF64     vexOp = 0x00015a | vexLong
	vexF64ToF32     vexOp = 0x01015a | vexLong
)

// floatKind returns the prefix of the instructions for floats that have the width of t.
func floatKind(t ir.Type) vexOp {
	if t.Bits() == 64 {
		return vexPackedDouble
	}
	return vexPacked
}

// hasVectorForm reports whether AVX2 can execute an instruction for all lanes at once.
func hasVectorForm(p *ir.Program, in *ir.Instr, isVarying []bool) bool {
	to, from := p.TypeOf(in.Dst), p.TypeOf(in.A)
	switch in.Op {
	case ir.Load:
		return in.Window == ir.Stack || in.Window != ir.Row && !isVarying[in.A]
	case ir.Store:
		return in.Window == ir.Stack
	case ir.Mul, ir.Shr:
		return to != ir.I64
	case ir.Div:
		return to.IsFloat()
	case ir.DivU, ir.Rem, ir.RemU, ir.Clz, ir.Ctz, ir.Popcnt, ir.Min, ir.Max:
		return false
	case ir.Convert:
		return !(to == ir.I64 && from.IsFloat() || from == ir.I64 && to.IsFloat())
	}
	return true
}

// computeVector emits an instruction that has a result, for all lanes at once. It returns the vector register that
// holds the result, which is usually dst.
func (g *lockstepGenerator) computeVector(in *ir.Instr, dst register) register {
	switch t := g.program.TypeOf(in.Dst); {
	case in.Op == ir.Move, in.Op == ir.Bitcast:
		return g.readVector(in.A, dst)
	case in.Op == ir.Item:
		numbers := g.newSlot(1 << 32) // This and the next slot hold 0, 1, 2 and 3.
		g.newSlot(3<<32 | 2)
		g.broadcast(in.Dst, dst, frameWord(itemWord))
		g.vex(vexAdd32, false, dst, dst, inFrame(numbers))
	case in.Op == ir.Uniform:
		g.broadcast(in.Dst, dst, frameWord(firstUniformWord+int(in.Imm)))
	case in.Op == ir.Load && in.Window == ir.Stack && t == ir.I64:
		g.vex(vexZeroExtend, false, dst, 0, g.stackWords(in))
	case in.Op == ir.Load && in.Window == ir.Stack:
		g.vex(vexPacked+vexLoad, false, dst, 0, g.stackWords(in))
	case in.Op == ir.Load: // It loads a float, because an integer would be the same for all lanes.
		g.broadcast(in.Dst, dst, g.address(in))
	case in.Op == ir.Select:
		g.chooseLanes(in, dst)
	case in.Op == ir.Convert, in.Op == ir.ExtendU:
		g.convertLanes(in, dst)
	case t.IsFloat():
		g.floatLanes(in, dst)
	case in.Op >= ir.Shl && in.Op <= ir.Rotr:
		g.shiftLanes(in, dst)
	default:
		op := [...][2]vexOp{
			ir.Add: {vexAdd32, vexAdd64}, ir.Sub: {vexSub32, vexSub64}, ir.Mul: {vexMul32}, ir.And: {vexAndBits, vexAndBits},
			ir.Or: {vexOrBits, vexOrBits}, ir.Xor: {vexXorBits, vexXorBits},
		}[in.Op][bit(t == ir.I64)]
		g.vex(g.packed(op, in.Dst), false, dst, g.readVector(in.A, xmmA), g.locateVector(in.B, xmmB))
	}
	return dst
}

// floatLanes emits a floating-point operation for all lanes that leaves its result in dst.
func (g *lockstepGenerator) floatLanes(in *ir.Instr, dst register) {
	t, x := g.program.TypeOf(in.Dst), g.readVector(in.A, xmmA)
	kind := g.packed(floatKind(t), in.Dst)
	switch in.Op {
	case ir.Add, ir.Sub, ir.Mul, ir.Div:
		g.vex(kind+[...]vexOp{vexAdd, vexSub, vexMul, vexDiv}[in.Op-ir.Add], false, dst, x, g.locateVector(in.B, xmmB))
	case ir.Sqrt:
		g.vex(kind+vexSqrt, false, dst, 0, inRegister(x))
	case ir.Neg:
		g.vex(g.packed(vexXor, in.Dst), false, dst, x, g.splat(t, t.SignBit()))
	case ir.Abs:
		g.vex(g.packed(vexAnd, in.Dst), false, dst, x, g.splat(t, t.SignBit()-1))
	case ir.Canonical:
		g.vex(kind+vexPredicate, false, xmmB, x, inRegister(x))
		g.bytes(isUnordered)
		g.blendLanes(in.Dst, dst, x, g.splat(t, ir.CanonicalNaN(t)))
	default:
		g.vex(g.packed(vexRoundLanes+vexOp(bit(t == ir.F64)), in.Dst), false, dst, 0, inRegister(x))
		g.bytes(roundingMode(in.Op))
	}
}

// blendLanes takes the lanes of chosen where xmmB is set, and the others from otherwise. They have the type of r.
func (g *lockstepGenerator) blendLanes(r ir.Reg, dst, otherwise register, chosen operand) {
	g.vex(g.packed(vexBlendSingle+vexOp(bit(g.isWide(r))), r), false, dst, otherwise, chosen)
	g.bytes(byte(xmmB) << 4)
}

// shiftLanes masks the counts, because AVX2 shifts all bits out for one that is the width or more.
func (g *lockstepGenerator) shiftLanes(in *ir.Instr, dst register) {
	t, wide := g.program.TypeOf(in.Dst), g.isWide(in.Dst)
	width, x := uint64(t.Bits()), g.readVector(in.A, xmmA)
	shift := func(op vexOp, to register, counts operand) { g.vex(g.packed(op, in.Dst), wide, to, x, counts) }
	counts, rest := inRegister(xmmB), inRegister(xmmC)
	if c := g.program.Registers[in.B]; c.IsConst {
		counts, rest = g.splat(t, c.Bits%width), g.splat(t, width-c.Bits%width)
	} else {
		g.vex(g.packed(vexAndBits, in.Dst), false, xmmB, g.readVector(in.B, xmmB), g.splat(t, width-1))
		g.vex(g.packed(vexPacked+vexLoad, in.Dst), false, xmmC, 0, g.splat(t, width))
		g.vex(g.packed(vexSub32+vexOp(bit(wide)), in.Dst), false, xmmC, xmmC, counts)
	}
	if in.Op < ir.Rotl {
		shift([...]vexOp{ir.Shl: vexShiftLeft, ir.Shr: vexShiftRight32, ir.ShrU: vexShiftRightU}[in.Op], dst, counts)
		return
	}
	first, second := vexShiftLeft, vexShiftRightU
	if in.Op == ir.Rotr {
		first, second = second, first
	}
	shift(first, xmmB, counts)
	shift(second, xmmC, rest)
	g.vex(g.packed(vexOrBits, in.Dst), false, dst, xmmB, inRegister(xmmC))
}

// compareLanes evaluates c for all lanes into the mask xmmB. If it returns true, the mask is inverted: it marks the
// lanes in which c does not hold.
func (g *lockstepGenerator) compareLanes(c ir.Cond) (isInverted bool) {
	t, wide := g.program.TypeOf(c.X), bit(g.isWide(c.X))
	emit := func(op vexOp, x register, y operand) { g.vex(g.packed(op, c.X), false, xmmB, x, y) }
	switch {
	case t.IsFloat():
		emit(floatKind(t)+vexPredicate, g.readVector(c.X, xmmA), g.locateVector(c.Y, xmmB))
		g.bytes(predicateOf(c.Test))
		return c.Negated
	case c.Test == ir.Equal:
		emit([...]vexOp{vexEqual32, vexEqual64}[wide], g.readVector(c.X, xmmA), g.locateVector(c.Y, xmmB))
		return c.Negated
	}
	// AVX2 has only a signed test for "greater".
	isStrict := c.Test == ir.Less || c.Test == ir.LessU
	if isStrict {
		c.X, c.Y = c.Y, c.X
	}
	x, y := g.readVector(c.X, xmmA), g.readVector(c.Y, xmmB)
	if c.Test == ir.LessU || c.Test == ir.AtMostU {
		g.vex(g.packed(vexXorBits, c.X), false, xmmA, x, g.splat(t, t.SignBit()))
		emit(vexXorBits, y, g.splat(t, t.SignBit()))
		x, y = xmmA, xmmB
	}
	emit([...]vexOp{vexGreater32, vexGreater64}[wide], x, inRegister(y))
	return c.Negated == isStrict
}

// extremeOf returns the one instruction for a Select that takes the smaller or the larger of two I32, or zero.
func (g *lockstepGenerator) extremeOf(in *ir.Instr) vexOp {
	c := in.Cond
	isDirect, isSwapped := in.A == c.X && in.B == c.Y, in.A == c.Y && in.B == c.X
	switch {
	case g.program.TypeOf(in.Dst) != ir.I32 || c.Test != ir.Less && c.Test != ir.AtMost || !isDirect && !isSwapped:
		return 0
	case isDirect != c.Negated:
		return vexMin32
	}
	return vexMax32
}

// chooseLanes emits a Select for all lanes, as a minimum or maximum if it is one, and otherwise as a blend.
func (g *lockstepGenerator) chooseLanes(in *ir.Instr, dst register) {
	if op := g.extremeOf(in); op != 0 {
		g.vex(op, false, dst, g.readVector(in.A, xmmA), g.locateVector(in.B, xmmB))
		return
	}
	chosen, otherwise := in.A, in.B
	if g.compareLanes(in.Cond) {
		chosen, otherwise = otherwise, chosen
	}
	switch wide := g.isWide(in.Dst); {
	case wide == g.isWide(in.Cond.X):
	case wide:
		g.vex(vexSignExtend, false, xmmB, 0, inRegister(xmmB))
	default:
		g.narrow(xmmB, xmmB)
	}
	g.blendLanes(in.Dst, dst, g.readVector(otherwise, xmmA), g.locateVector(chosen, xmmC))
}

// narrow keeps the lower half of each 64-bit lane.
func (g *lockstepGenerator) narrow(dst, x register) {
	const evenWords = 0b10_00_10_00
	g.vex(vexExtractHalf, false, x, 0, inRegister(xmmC))
	g.bytes(1)
	g.vex(vexShuffle, false, dst, x, inRegister(xmmC))
	g.bytes(evenWords)
}

// convertLanes emits a conversion between two types for all lanes.
func (g *lockstepGenerator) convertLanes(in *ir.Instr, dst register) {
	to, from, x := g.program.TypeOf(in.Dst), g.program.TypeOf(in.A), g.readVector(in.A, xmmA)
	if from == ir.I64 {
		g.narrow(dst, x)
		return
	}
	op := map[[2]ir.Type]vexOp{
		{ir.I32, ir.I64}: vexSignExtend, {ir.I32, ir.F32}: vexI32ToF32, {ir.I32, ir.F64}: vexI32ToF64,
		{ir.F32, ir.I32}: vexF32ToI32, {ir.F32, ir.F64}: vexF32ToF64, {ir.F64, ir.I32}: vexF64ToI32,
		{ir.F64, ir.F32}: vexF64ToF32,
	}[[2]ir.Type{from, to}]
	if in.Op == ir.ExtendU {
		op = vexZeroExtend
	}
	g.vex(op, false, dst, 0, inRegister(x))
}
