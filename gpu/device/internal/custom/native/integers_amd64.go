package native

import "idlemesh/gpu/device/internal/custom/ir"

// integer emits an operation on integers. It returns the register of the result, which is dst if that is convenient.
func (g *generator) integer(in *ir.Instr, dst register) register {
	switch in.Op {
	case ir.Div, ir.DivU, ir.Rem, ir.RemU:
		return g.divide(in)
	case ir.Shl, ir.Shr, ir.ShrU, ir.Rotl, ir.Rotr:
		g.shift(in, dst)
	case ir.Clz, ir.Ctz, ir.Popcnt:
		source := g.locate(in.A)
		g.bytes(prefixCount)
		g.op([...]int{opLzcnt, opTzcnt, opPopcnt}[in.Op-ir.Clz], g.isWide(in.Dst), dst, source)
	default:
		return g.twoOperands(in, dst)
	}
	return dst
}

// twoOperands emits an operation that overwrites its first operand.
func (g *generator) twoOperands(in *ir.Instr, dst register) register {
	x, y, wide := in.A, in.B, g.isWide(in.Dst)
	if g.locate(y) == inRegister(dst) {
		if in.Op.IsCommutative() {
			x, y = y, x
		} else {
			dst = rax
		}
	}
	first := g.locate(x)
	switch value, isImmediate := g.immediate(y); {
	case in.Op == ir.Mul && isImmediate:
		g.op(opMultiplyBy, wide, dst, first)
		g.imm32(value)
	case in.Op == ir.Mul:
		g.load(dst, x)
		g.op(opMultiply, wide, dst, g.locate(y))
	case in.Op == ir.Add && isImmediate && !first.isMemory && first.base != dst:
		g.op(opLea, wide, dst, operand{isMemory: true, base: first.base, index: noIndex, displacement: value})
	case in.Op == ir.Add && !first.isMemory && first.base != dst && !isImmediate && !g.locate(y).isMemory:
		g.op(opLea, wide, dst, operand{isMemory: true, base: first.base, index: g.locate(y).base})
	default:
		g.load(dst, x)
		g.arithmetic([...]int{ir.Add: opAdd, ir.Sub: opSub, ir.And: opAnd, ir.Or: opOr, ir.Xor: opXor}[in.Op], dst, y)
	}
	return dst
}

// arithmetic emits one of the opcodes from opAdd to opCompare.
func (g *generator) arithmetic(opcode int, first register, second ir.Reg) {
	if value, ok := g.immediate(second); ok {
		g.opImm(opcode, g.isWide(second), inRegister(first), value)
	} else {
		g.op(opcode, g.isWide(second), first, g.locate(second))
	}
}

// shift emits a shift or a rotation into dst. A count that is not constant overwrites rcx, where x86 expects it.
func (g *generator) shift(in *ir.Instr, dst register) {
	kind := [...]register{ir.Rotl: 0, ir.Rotr: 1, ir.Shl: 4, ir.ShrU: 5, ir.Shr: 7}[in.Op]
	count, isConst := g.immediate(in.B)
	if isConst {
		g.load(dst, in.A)
		g.op(opShiftByImm, g.isWide(in.Dst), kind, inRegister(dst))
		g.bytes(byte(count))
		return
	}
	g.load(rcx, in.B)
	g.load(dst, in.A)
	g.op(opShiftByCL, g.isWide(in.Dst), kind, inRegister(dst))
}

// divide emits an integer division or remainder, and returns the register of the result, which is RAX or RDX.
func (g *generator) divide(in *ir.Instr) register {
	const unsignedKind, signedKind, extendRAX = 6, 7, 0x99
	wide := g.isWide(in.Dst)
	g.load(rax, in.A)
	if in.Op == ir.Div || in.Op == ir.Rem {
		g.bytes(0x40|bit(wide)<<3, extendRAX)
		g.op(opDivide, wide, signedKind, g.locate(in.B))
	} else {
		g.loadImm(rdx, 0)
		g.op(opDivide, wide, unsignedKind, g.locate(in.B))
	}
	if in.Op == ir.Div || in.Op == ir.DivU {
		return rax
	}
	return rdx
}
