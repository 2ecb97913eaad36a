package native

import (
	"math/bits"

	"idlemesh/gpu/device/internal/custom/ir"
	"idlemesh/gpu/device/internal/custom/spmd"
)

// vectorSize is the number of bytes in a register of NEON.
const vectorSize = 16

// These instructions work on lanes of 32 bits. With wideFloats, those of the first group work on lanes of 64.
const (
	neonAdd          opcode = 0x4ea08400
	neonSub          opcode = 0x6ea08400
	neonNeg          opcode = 0x6ea0b800
	neonShiftU       opcode = 0x6ea04400 // shifts to the right if the count is negative
	neonShift        opcode = 0x4ea04400
	neonEqual        opcode = 0x6ea08c00
	neonGreater      opcode = 0x4ea03400
	neonFloatAdd     opcode = 0x4e20d400
	neonFloatSub     opcode = 0x4ea0d400
	neonFloatMul     opcode = 0x6e20dc00
	neonFloatDiv     opcode = 0x6e20fc00
	neonFloatMin     opcode = 0x4ea0f400
	neonFloatMax     opcode = 0x4e20f400
	neonFloatSqrt    opcode = 0x6ea1f800
	neonCeil         opcode = 0x4ea18800
	neonFloor        opcode = 0x4e219800
	neonTrunc        opcode = 0x4ea19800
	neonNearest      opcode = 0x4e218800
	neonFloatEqual   opcode = 0x4e20e400
	neonFloatAtLeast opcode = 0x6e20e400
	neonFloatGreater opcode = 0x6ea0e400
	neonFromInteger  opcode = 0x4e21d800
	neonToInteger    opcode = 0x4ea1b800

	neonMul           opcode = 0x4ea09c00
	neonMin           opcode = 0x4ea06c00
	neonMax           opcode = 0x4ea06400
	neonAnd           opcode = 0x4e201c00
	neonAndNot        opcode = 0x4e601c00
	neonOr            opcode = 0x4ea01c00
	neonXor           opcode = 0x6e201c00
	neonSelect        opcode = 0x6e601c00 // Its destination holds the mask.
	neonInsertIf      opcode = 0x6ea01c00 // Its second source holds the mask.
	neonInsertUnless  opcode = 0x6ee01c00
	neonEvenLanes     opcode = 0x4e801800
	neonZipLow        opcode = 0x4e803800
	neonZipHigh       opcode = 0x4e807800
	neonSumLanes      opcode = 0x4eb1b800
	neonLeastLane     opcode = 0x4eb1a800
	neonShiftLeftImm  opcode = 0x4f005400
	neonShiftRightImm opcode = 0x4f000400
	neonSplat         opcode = 0x4e000c00
	neonSplatLane     opcode = 0x4e000400
	neonInsertLane    opcode = 0x6e040400
	neonLoadLane      opcode = 0x0d400000

	// These read or write the lower half of a vector, or with neonUpper its upper half.
	neonMulLong  opcode = 0x2ea0c000
	neonNarrow   opcode = 0x0ea12800
	neonExtend   opcode = 0x0f00a400 // takes the bits of a source's lane from bit 16 on
	neonPromote  opcode = 0x0e617800
	neonDemote   opcode = 0x0e616800
	neonUpper    opcode = 1 << 30
	neonUnsigned opcode = 1 << 29 // changes neonExtend and neonShiftRightImm
)

// generateVectors returns the function for a program of package spmd.
func generateVectors(p *spmd.Program) function {
	g := newGenerator(&p.Program, p.IsVector)
	laneBits := g.newSlot(2<<32 | 1)
	g.newSlot(8<<32 | 4)
	return g.function(func() {
		for i := range g.program.Code {
			switch in := &g.program.Code[i]; {
			case in.Op == spmd.Declare:
			case in.Op == spmd.StoreVector, in.Op == spmd.StoreQuad:
				g.access(in, wholeVector, g.readVector(in.B, spareA))
			case in.Op == spmd.MaskBits:
				g.transfer(wholeVector|loads, spareB, frameReg, uint32(laneBits))
				g.op(neonAnd, spareA, g.readVector(in.A, spareA), spareB)
				g.reduce(neonSumLanes, in.Dst, spareA)
			case in.Op == spmd.LeastLane:
				g.reduce(neonLeastLane, in.Dst, g.readVector(in.A, spareA))
			case in.Op == ir.Move && g.isVector[in.Dst]:
				g.writeVector(in.Dst, g.readVector(in.A, g.target(in.Dst)))
			case g.isVector[in.Dst]:
				g.writeVector(in.Dst, g.computeVector(in, g.target(in.Dst)))
			default:
				g.instruction(i)
			}
		}
	})
}

// reduce assigns a scalar the result of an instruction that combines the lanes of x.
func (g *generator) reduce(op opcode, dst ir.Reg, x register) {
	g.op(op, spareA, x, 0)
	g.op(opToGeneral, g.target(dst), spareA, 0)
	g.write(dst, g.target(dst))
}

// readVector is like read.
func (g *generator) readVector(r ir.Reg, spare register) register {
	if reg, ok := g.registers[r]; ok {
		return reg
	}
	g.transfer(wholeVector|loads, spare, frameReg, uint32(g.slot(r)))
	return spare
}

// writeVector is like write.
func (g *generator) writeVector(r ir.Reg, from register) {
	if to, ok := g.registers[r]; ok {
		g.moveVector(to, from)
	} else {
		g.transfer(wholeVector, from, frameReg, uint32(g.slot(r)))
	}
}

func (g *generator) moveVector(to, from register) {
	if to != from {
		g.op(neonOr, to, from, from)
	}
}

// lanesOf returns an instruction for lanes that have the width of r.
func (g *generator) lanesOf(op opcode, r ir.Reg) opcode {
	return op | opcode(bit(g.isWide(r)))*wideFloats
}

// computeVector emits an instruction whose result is a vector. It returns the register of the result, which is dst if
// that is convenient. That may be spareA, or the register of an operand.
func (g *generator) computeVector(in *ir.Instr, dst register) register {
	switch in.Op {
	case spmd.Splat:
		t, op := g.program.TypeOf(in.Dst), neonSplat
		if t.IsFloat() {
			op = neonSplatLane
		}
		g.op(op, dst, g.read(in.A, spareA), register(t.Bits()/8))
	case spmd.LoadVector, spmd.LoadQuad:
		g.loadVector(in, dst)
	case spmd.Zip:
		g.op([...]opcode{neonZipLow, neonZipHigh}[in.Lane], dst, g.readVector(in.A, spareA), g.readVector(in.B, spareB))
	case spmd.Shuffle:
		return g.shuffleLanes(in)
	case spmd.LoadLane:
		g.loadLane(in, dst)
	case spmd.Compare:
		op := [2][ir.AtMost + 1]opcode{
			{ir.Equal: neonEqual, ir.Less: neonGreater},
			{ir.Equal: neonFloatEqual, ir.Less: neonFloatGreater, ir.AtMost: neonFloatAtLeast},
		}[bit(g.isFloat(in.Cond.X))][in.Cond.Test]
		g.op(g.lanesOf(op, in.Dst), dst, g.readVector(in.Cond.Y, spareA), g.readVector(in.Cond.X, spareB))
	case spmd.Blend:
		g.blendLanes(in, dst)
	case spmd.Lesser, spmd.Greater:
		return g.pickLanes(in)
	case spmd.MulLow:
		g.op(neonNarrow, spareA, g.readVector(in.A, spareA), 0)
		g.op(neonNarrow, spareB, g.readVector(in.B, spareB), 0)
		g.op(neonMulLong, dst, spareA, spareB)
	case ir.Convert, ir.ExtendU:
		return g.convertLanes(in, dst)
	case ir.Shl, ir.Shr, ir.ShrU:
		g.shiftLanes(in, dst)
	default:
		var y register
		if in.B != 0 {
			y = g.readVector(in.B, spareB)
		}
		g.op(g.arithmeticOf(in), dst, g.readVector(in.A, spareA), y)
	}
	return dst
}

// arithmeticOf returns the instruction for an operation on one or two vectors of its result's type.
func (g *generator) arithmeticOf(in *ir.Instr) opcode {
	switch {
	case in.Op == spmd.AndNot:
		return neonAndNot
	case in.Op >= ir.And && in.Op <= ir.Xor:
		return [...]opcode{neonAnd, neonOr, neonXor}[in.Op-ir.And]
	case g.isFloat(in.Dst):
		return g.lanesOf([...]opcode{
			ir.Add: neonFloatAdd, ir.Sub: neonFloatSub, ir.Mul: neonFloatMul, ir.Div: neonFloatDiv, ir.Min: neonFloatMin,
			ir.Max: neonFloatMax, ir.Sqrt: neonFloatSqrt, ir.Ceil: neonCeil, ir.Floor: neonFloor, ir.Trunc: neonTrunc,
			ir.Nearest: neonNearest,
		}[in.Op], in.Dst)
	}
	op := [...]opcode{ir.Add: neonAdd, ir.Sub: neonSub, ir.Mul: neonMul, ir.Min: neonMin, ir.Max: neonMax}[in.Op]
	return g.lanesOf(op, in.Dst)
}

func (g *generator) loadVector(in *ir.Instr, dst register) {
	if in.Size >= 4 {
		g.access(in, wholeVector|loads, dst)
		return
	}
	g.access(in, kindOf(ir.F64, Lanes*int(in.Size))|loads, dst)
	for size := register(in.Size); size < 4; size *= 2 {
		g.op(neonExtend|neonUnsigned|opcode(8*size)<<16, dst, dst, 0)
	}
}

// loadLane emits an instruction that takes its address from one register, and changes its destination in place.
func (g *generator) loadLane(in *ir.Instr, dst register) {
	base, offset := g.baseOf(in)
	g.op(opAdd|wideIntegers, baseReg, base, g.read(in.A, spareC))
	switch {
	case offset > maxImm:
		g.loadImm(farReg, offset)
		g.op(opAdd|wideIntegers, baseReg, baseReg, farReg)
	case offset > 0:
		g.opImm(opAddImm|wideIntegers, baseReg, baseReg, uint64(offset))
	}
	if in.B != 0 {
		g.moveVector(dst, g.readVector(in.B, dst))
	}
	firstByte := opcode(in.Lane) * opcode(g.program.TypeOf(in.Dst).Bits()/8)
	size := [...]opcode{0, 0x4000, 0x8000, 0x8400}[bits.TrailingZeros8(in.Size)]
	g.op(neonLoadLane|size|firstByte>>3*neonUpper|firstByte&7<<10, dst, baseReg, 0)
}

// shuffleLanes copies one lane after the other. It returns a spare register, because the result's may be an operand's.
func (g *generator) shuffleLanes(in *ir.Instr) register {
	sources := [...]register{g.readVector(in.A, spareB), g.readVector(in.B, spareC)}
	for lane := range uint32(Lanes) {
		from := in.Imm >> (2 * lane) & 3
		g.op(neonInsertLane|opcode(lane<<19|from<<13), spareA, sources[lane/2], 0)
	}
	return spareA
}

// pickLanes emits Lesser or Greater, for which NEON's own instructions would treat NaNs and zeros otherwise.
func (g *generator) pickLanes(in *ir.Instr) register {
	x, y := g.readVector(in.A, spareB), g.readVector(in.B, spareC)
	larger, smaller := x, y
	if in.Op == spmd.Lesser {
		larger, smaller = y, x
	}
	g.op(g.lanesOf(neonFloatGreater, in.Dst), spareA, larger, smaller)
	g.op(neonSelect, spareA, x, y)
	return spareA
}

// blendLanes chooses among three instructions, each of which overwrites another of its operands.
func (g *generator) blendLanes(in *ir.Instr, dst register) {
	mask, chosen, otherwise := g.readVector(in.Cond.X, spareA), g.readVector(in.A, spareB), g.readVector(in.B, spareC)
	switch dst {
	case otherwise:
		g.op(neonInsertIf, dst, chosen, mask)
	case chosen:
		g.op(neonInsertUnless, dst, otherwise, mask)
	default:
		g.moveVector(dst, mask)
		g.op(neonSelect, dst, chosen, otherwise)
	}
}

func (g *generator) shiftLanes(in *ir.Instr, dst register) {
	x, count := g.readVector(in.A, spareA), g.program.Registers[in.B]
	width := opcode(g.program.TypeOf(in.Dst).Bits())
	switch {
	case count.IsConst && in.Op == ir.Shl:
		g.op(neonShiftLeftImm|(width+opcode(count.Bits))<<16, dst, x, 0)
	case count.IsConst:
		g.op(neonShiftRightImm|opcode(bit(in.Op == ir.ShrU))*neonUnsigned|(2*width-opcode(count.Bits))<<16, dst, x, 0)
	case in.Op == ir.Shl:
		g.op(g.lanesOf(neonShiftU, in.Dst), dst, x, g.readVector(in.B, spareB))
	default:
		g.op(g.lanesOf(neonNeg, in.Dst), spareB, g.readVector(in.B, spareB), 0)
		g.op(g.lanesOf([...]opcode{ir.Shr: neonShift, ir.ShrU: neonShiftU}[in.Op], in.Dst), dst, x, spareB)
	}
}

// convertLanes is like computeVector, for a conversion.
func (g *generator) convertLanes(in *ir.Instr, dst register) register {
	const fromWords = 32 << 16
	to, from, x := g.program.TypeOf(in.Dst), g.program.TypeOf(in.A), g.readVector(in.A, spareA)
	half := opcode(in.Lane) * neonUpper
	switch {
	case from == ir.I64:
		g.op(neonEvenLanes, dst, x, g.readVector(in.B, spareB))
	case from == ir.F64 && to == ir.I32:
		g.op(neonToInteger|wideFloats, spareA, x, 0)
		g.op(neonToInteger|wideFloats, spareB, g.readVector(in.B, spareB), 0)
		g.op(neonEvenLanes, dst, spareA, spareB)
	case from == ir.F64:
		g.op(neonDemote, spareA, x, 0)
		g.op(neonDemote|neonUpper, spareA, g.readVector(in.B, spareB), 0)
		return spareA
	case from == ir.F32 && to == ir.F64:
		g.op(neonPromote|half, dst, x, 0)
	case from == ir.F32:
		g.op(neonToInteger, dst, x, 0)
	case to == ir.F32:
		g.op(neonFromInteger, dst, x, 0)
	default:
		g.op(neonExtend|fromWords|half|opcode(bit(in.Op == ir.ExtendU))*neonUnsigned, dst, x, 0)
		if to == ir.F64 {
			g.op(neonFromInteger|wideFloats, dst, dst, 0)
		}
	}
	return dst
}
