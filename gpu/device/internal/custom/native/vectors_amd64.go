package native

import (
	"idlemesh/gpu/device/internal/custom/ir"
	"idlemesh/gpu/device/internal/custom/spmd"
)

// vectorSize is the number of bytes in a register of AVX2.
const vectorSize = 32

// upperHalf is the operand of vexInsertHalf and vexExtractHalf that selects the last 16 bytes.
const upperHalf = 1

// These instructions work on all lanes.
const (
	vexLong vexOp = 0x040000 // makes an instruction take registers of 32 bytes

	vexPackedDouble  vexOp = 0x010100
	vexSignBits      vexOp = 0x000150
	vexAdd32         vexOp = 0x0101fe
	vexAdd64         vexOp = 0x0101d4
	vexSub32         vexOp = 0x0101fa
	vexSub64         vexOp = 0x0101fb
	vexMul32         vexOp = 0x010240
	vexMulLow        vexOp = 0x0101f4
	vexAndBits       vexOp = 0x0101db
	vexAndNotBits    vexOp = 0x0101df // inverts its first source
	vexOrBits        vexOp = 0x0101eb
	vexXorBits       vexOp = 0x0101ef
	vexShiftRightU   vexOp = 0x010245
	vexShiftRight    vexOp = 0x010246
	vexShiftLeft     vexOp = 0x010247
	vexShiftByImm    vexOp = 0x010172 // The next opcode is for 64 bits, as with vexRoundLanes and vexBlendSingle.
	vexRoundLanes    vexOp = 0x010308
	vexEqual32       vexOp = 0x010176
	vexEqual64       vexOp = 0x010229
	vexGreater32     vexOp = 0x010166
	vexGreater64     vexOp = 0x010237
	vexMin32         vexOp = 0x010239
	vexMax32         vexOp = 0x01023d
	vexBlendWords    vexOp = 0x010302
	vexPermute64     vexOp = 0x010300
	vexShuffle       vexOp = 0x0001c6
	vexUnpackLow     vexOp = 0x000114 // The next opcode takes the high halves.
	vexInsertHalf    vexOp = 0x010318
	vexExtractHalf   vexOp = 0x010319
	vexBroadcastByte vexOp = 0x010278
	vexBroadcastHalf vexOp = 0x010279
	vexBroadcast32   vexOp = 0x010258
	vexBroadcast64   vexOp = 0x010259
	vexExtendBytes   vexOp = 0x010231
	vexExtendHalves  vexOp = 0x010233
	vexSignExtend    vexOp = 0x010225
	vexZeroExtend    vexOp = 0x010235
	vexI32ToF32      vexOp = 0x00015b
	vexF32ToI32      vexOp = 0x02015b
	vexI32ToF64      vexOp = 0x0201e6
	vexF64ToI32      vexOp = 0x0101e6
	vexF32ToF64      vexOp = 0x00015a
	vexF64ToF32      vexOp = 0x01015a
)

// generateVectors returns the function for a program of package spmd.
func generateVectors(p *spmd.Program) function {
	g := newGenerator(&p.Program, p.IsVector)
	for i := range g.program.Code {
		switch in := &g.program.Code[i]; {
		case in.Op == spmd.Declare:
		case in.Op == spmd.StoreVector:
			g.long(vexPacked+vexStore, g.readVector(in.B, xmmA), 0, g.address(in))
		case in.Op == spmd.StoreQuad && in.Lane == upperHalf:
			g.long(vexExtractHalf, g.readVector(in.B, xmmA), 0, g.address(in))
			g.bytes(upperHalf)
		case in.Op == spmd.StoreQuad:
			g.vex(vexPacked+vexStore, false, g.readVector(in.B, xmmA), 0, g.address(in))
		case in.Op == spmd.MaskBits:
			g.long(vexSignBits, g.target(in.Dst), 0, inRegister(g.readVector(in.A, xmmA)))
			g.write(in.Dst, g.target(in.Dst))
		case in.Op == spmd.LeastLane:
			g.leastLane(in)
		case g.isVector[in.Dst]:
			g.vectorInstruction(in)
		default:
			g.instruction(i)
		}
	}
	return g.function()
}

// long encodes an instruction for whole vectors.
func (g *generator) long(op vexOp, reg, source register, rm operand) {
	g.vex(op|vexLong, false, reg, source, rm)
}

// readVector is like read.
func (g *generator) readVector(r ir.Reg, spare register) register {
	from := g.locate(r)
	if !from.isMemory {
		return from.base
	}
	g.long(vexPacked+vexLoad, spare, 0, from)
	return spare
}

// vectorInstruction emits an instruction whose result is a vector.
func (g *generator) vectorInstruction(in *ir.Instr) {
	to, result := g.locate(in.Dst), xmmA
	if !to.isMemory {
		result = to.base
	}
	if in.Op == ir.Move {
		result = g.readVector(in.A, result)
	} else {
		g.computeVector(in, result)
	}
	if to != inRegister(result) {
		g.long(vexPacked+vexStore, result, 0, to)
	}
}

// leastLane halves the number of candidates three times.
func (g *generator) leastLane(in *ir.Instr) {
	const swappedPairs, swappedWords = 0b01_00_11_10, 0b10_11_00_01
	x := g.readVector(in.A, xmmA)
	g.long(vexExtractHalf, x, 0, inRegister(xmmB))
	g.bytes(upperHalf)
	g.vex(vexMin32, false, xmmA, x, inRegister(xmmB))
	for _, order := range []byte{swappedPairs, swappedWords} {
		g.vex(vexShuffle, false, xmmB, xmmA, inRegister(xmmA))
		g.bytes(order)
		g.vex(vexMin32, false, xmmA, xmmA, inRegister(xmmB))
	}
	g.vex(vexToGeneral, false, xmmA, 0, inRegister(g.target(in.Dst)))
	g.write(in.Dst, g.target(in.Dst))
}

// packed returns the prefix of the instructions for floats of type t.
func packed(t ir.Type) vexOp {
	if t == ir.F64 {
		return vexPackedDouble
	}
	return vexPacked
}

func broadcastOf(size int) vexOp {
	return [...]vexOp{1: vexBroadcastByte, 2: vexBroadcastHalf, 4: vexBroadcast32, 8: vexBroadcast64}[size]
}

// computeVector leaves the result of an instruction in dst, which may be xmmA or the register of an operand.
func (g *generator) computeVector(in *ir.Instr, dst register) {
	t, wide := g.program.TypeOf(in.Dst), vexOp(bit(g.isWide(in.Dst)))
	switch in.Op {
	case spmd.Splat:
		from := g.locate(in.A)
		if !from.isMemory && !t.IsFloat() {
			g.vex(vexFromGeneral, t == ir.I64, dst, 0, from)
			from = inRegister(dst)
		}
		g.long(broadcastOf(t.Bits()/8), dst, 0, from)
	case spmd.LoadVector:
		op := [...]vexOp{1: vexExtendBytes, 2: vexExtendHalves, 4: vexPacked + vexLoad, 8: vexPacked + vexLoad}[in.Size]
		g.long(op, dst, 0, g.address(in))
	case spmd.LoadLane:
		g.loadLane(in, dst)
	case spmd.LoadQuad:
		g.loadQuad(in, dst)
	case spmd.Shuffle:
		g.long(vexShuffle, dst, g.readVector(in.A, xmmA), g.locate(in.B))
		g.bytes(byte(in.Imm))
	case spmd.Zip:
		g.long(vexUnpackLow+vexOp(in.Lane), dst, g.readVector(in.A, xmmA), g.locate(in.B))
	case spmd.Compare:
		g.compareLanes(in.Cond, dst)
	case spmd.Blend:
		mask := g.readVector(in.Cond.X, xmmB)
		g.long(vexBlendSingle, dst, g.readVector(in.B, xmmA), g.locate(in.A))
		g.bytes(byte(mask) << 4)
	case spmd.Lesser:
		g.long(packed(t)+vexMin, dst, g.readVector(in.A, xmmA), g.locate(in.B))
	case spmd.Greater:
		g.long(packed(t)+vexMax, dst, g.readVector(in.A, xmmA), g.locate(in.B))
	case spmd.AndNot:
		g.long(vexAndNotBits, dst, g.readVector(in.B, xmmA), g.locate(in.A))
	case ir.Convert, ir.ExtendU:
		g.convertLanes(in, dst)
	case ir.Shl, ir.Shr, ir.ShrU:
		g.shiftLanes(in, dst)
	case ir.Sqrt:
		g.long(packed(t)+vexSqrt, dst, 0, g.locate(in.A))
	case ir.Ceil, ir.Floor, ir.Trunc, ir.Nearest:
		g.long(vexRoundLanes+wide, dst, 0, g.locate(in.A))
		g.bytes(roundingMode(in.Op))
	default:
		g.combineLanes(in, dst)
	}
}

// combineLanes emits an operation on two vectors of one type.
func (g *generator) combineLanes(in *ir.Instr, dst register) {
	t, x, y := g.program.TypeOf(in.Dst), in.A, in.B
	if in.Op != ir.Sub && in.Op != ir.Div && g.locate(x).isMemory { // Only the second source can be in memory.
		x, y = y, x
	}
	var op vexOp
	switch {
	case in.Op >= ir.And && in.Op <= ir.Xor:
		op = [...]vexOp{vexAndBits, vexOrBits, vexXorBits}[in.Op-ir.And]
	case t.IsFloat() && in.Op >= ir.Min:
		g.extremeLanes(in, dst)
		return
	case t.IsFloat():
		op = packed(t) + [...]vexOp{vexAdd, vexSub, vexMul, vexDiv}[in.Op-ir.Add]
	case t == ir.I64:
		op = [...]vexOp{ir.Add: vexAdd64, ir.Sub: vexSub64, spmd.MulLow: vexMulLow}[in.Op]
	default:
		op = [...]vexOp{ir.Add: vexAdd32, ir.Sub: vexSub32, ir.Mul: vexMul32, ir.Min: vexMin32, ir.Max: vexMax32}[in.Op]
	}
	g.long(op, dst, g.readVector(x, xmmA), g.locate(y))
}

// extremeLanes is like extreme. The two orders of the operands differ only for two zeros or a NaN, and the union of
// their bits is then negative zero or a NaN. A maximum subtracts the bits that differ, which makes that zero positive.
func (g *generator) extremeLanes(in *ir.Instr, dst register) {
	kind := packed(g.program.TypeOf(in.Dst))
	op := kind + vexMin
	if in.Op == ir.Max {
		op = kind + vexMax
	}
	g.long(op, xmmB, g.readVector(in.B, xmmB), g.locate(in.A))
	g.long(op, xmmA, g.readVector(in.A, xmmA), g.locate(in.B))
	if in.Op == ir.Min {
		g.long(vexOrBits, dst, xmmA, inRegister(xmmB))
		return
	}
	g.long(vexXorBits, xmmB, xmmB, inRegister(xmmA))
	g.long(vexOrBits, xmmA, xmmA, inRegister(xmmB))
	g.long(kind+vexSub, dst, xmmA, inRegister(xmmB))
}

// loadLane broadcasts the element and blends it in, which is cheaper than inserting it.
func (g *generator) loadLane(in *ir.Instr, dst register) {
	if in.B == 0 {
		g.long(broadcastOf(int(in.Size)), dst, 0, g.address(in))
		return
	}
	g.long(broadcastOf(int(in.Size)), xmmB, 0, g.address(in))
	g.long(vexBlendWords, dst, g.readVector(in.B, xmmA), inRegister(xmmB))
	words := max(in.Size/4, 1)
	g.bytes((1<<words - 1) << (words * in.Lane))
}

func (g *generator) loadQuad(in *ir.Instr, dst register) {
	if in.B == 0 {
		g.vex(vexPacked+vexLoad, false, dst, 0, g.address(in))
		return
	}
	g.long(vexInsertHalf, dst, g.readVector(in.B, xmmA), g.address(in))
	g.bytes(in.Lane)
}

func (g *generator) compareLanes(c ir.Cond, dst register) {
	switch t, wide := g.program.TypeOf(c.X), bit(g.isWide(c.X)); {
	case t.IsFloat():
		g.long(packed(t)+vexPredicate, dst, g.readVector(c.X, xmmA), g.locate(c.Y))
		g.bytes(predicateOf(c.Test))
	case c.Test == ir.Equal:
		g.long([...]vexOp{vexEqual32, vexEqual64}[wide], dst, g.readVector(c.X, xmmA), g.locate(c.Y))
	default:
		g.long([...]vexOp{vexGreater32, vexGreater64}[wide], dst, g.readVector(c.Y, xmmA), g.locate(c.X))
	}
}

func (g *generator) shiftLanes(in *ir.Instr, dst register) {
	x, wide := g.readVector(in.A, xmmA), g.isWide(in.Dst)
	if count, isConst := g.immediate(in.B); isConst {
		g.long(vexShiftByImm+vexOp(bit(wide)), [...]register{ir.Shl: 6, ir.Shr: 4, ir.ShrU: 2}[in.Op], dst, inRegister(x))
		g.bytes(byte(count))
		return
	}
	op := [...]vexOp{ir.Shl: vexShiftLeft, ir.Shr: vexShiftRight, ir.ShrU: vexShiftRightU}[in.Op]
	g.vex(op|vexLong, wide, dst, x, g.locate(in.B))
}

// conversionOf returns the instruction that converts the lanes of one type to another. None turns I64 into I32.
func conversionOf(to, from ir.Type) vexOp {
	return [4][4]vexOp{
		ir.I32 - ir.F64: {vexI32ToF64, vexI32ToF32, vexSignExtend},
		ir.F32 - ir.F64: {vexF32ToF64, ir.I32 - ir.F64: vexF32ToI32},
		0:               {ir.F32 - ir.F64: vexF64ToF32, ir.I32 - ir.F64: vexF64ToI32},
	}[from-ir.F64][to-ir.F64]
}

func (g *generator) convertLanes(in *ir.Instr, dst register) {
	const evenWords, middlePairsSwapped = 0b10_00_10_00, 0b11_01_10_00
	to, from, x := g.program.TypeOf(in.Dst), g.program.TypeOf(in.A), g.locate(in.A)
	op := conversionOf(to, from)
	switch {
	case from == ir.I64:
		g.long(vexShuffle, dst, g.readVector(in.A, xmmA), g.locate(in.B))
		g.bytes(evenWords)
		g.vex(vexPermute64|vexLong, true, dst, 0, inRegister(dst))
		g.bytes(middlePairsSwapped)
		return
	case from == ir.F64:
		g.long(op, xmmB, 0, g.locate(in.B))
		g.long(op, dst, 0, x)
		g.long(vexInsertHalf, dst, dst, inRegister(xmmB))
		g.bytes(upperHalf)
		return
	case in.Lane == upperHalf && x.isMemory:
		x.displacement += vectorSize / 2
	case in.Lane == upperHalf:
		g.long(vexExtractHalf, x.base, 0, inRegister(dst))
		g.bytes(upperHalf)
		x = inRegister(dst)
	}
	if in.Op == ir.ExtendU {
		op = vexZeroExtend
	}
	g.long(op, dst, 0, x)
}
