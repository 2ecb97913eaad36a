package native

import (
	"math"
	"math/bits"

	"idlemesh/gpu/device/internal/custom/ir"
)

// A generator translates one program to arm64. The upper half of a register that holds an I32 is always zero.
type generator struct {
	assembler
	layout
}

func newGenerator(p *ir.Program, isVector []bool) *generator {
	var general, vector []register
	for r := spareC + 1; r < 32; r++ {
		vector = append(vector, r)
		if r < baseReg || r > 18 && r < 27 { // The system and Go's runtime own the others.
			general = append(general, r)
		}
	}
	g := &generator{layout: newLayout(p, isVector, general, vector)}
	g.labels = make([]int, p.Labels)
	return g
}

// generate returns a function that runs items until none is left or one faults.
func generate(p *ir.Program) function {
	g := newGenerator(p, nil)
	return g.function(g.itemLoop)
}

// function returns the function with a body, a return and the stops. It emits them again if the code turns out so large
// that a conditional branch may not reach its target.
func (g *generator) function(body func()) function {
	const reach = 1 << 20
	body()
	g.op(opReturn, 0, 0, 0)
	for _, s := range g.stops {
		g.place(s.label)
		g.loadImm(spareA, s.fault)
		g.transfer(kindOf(ir.I64, 8), spareA, frameReg, 8*faultWord)
		g.op(opReturn, 0, 0, 0)
	}
	if len(g.code) >= reach && !g.isLarge {
		g.assembler = assembler{buffer: buffer{labels: make([]int, g.program.Labels)}, isLarge: true}
		return g.function(body)
	}
	return function{g.finish(), g.frame, g.stack}
}

func (g *generator) itemLoop() {
	nextItem := g.newLabel()
	g.place(nextItem)
	for i := range g.program.Code {
		g.instruction(i)
	}
	g.loadWord(spareB, firstUniformWord+ir.RowSize)
	g.changeWord(rowWord, opAdd, spareB)
	g.loadImm(spareB, 1)
	g.changeWord(itemWord, opAdd, spareB)
	g.changeWord(itemsLeftWord, opCompare, spareB) // This is the subtraction that sets the flags.
	g.jump(notEqual, nextItem)
}

// kindOf returns the kind of transfer that stores some bytes of a value of type t.
func kindOf(t ir.Type, size int) opcode {
	return opcode(bits.TrailingZeros(uint(size)))<<30 | opcode(bit(t.IsFloat()))*movesFloat
}

// sized returns an instruction for the width of t.
func sized(op opcode, t ir.Type) opcode {
	switch t {
	case ir.I64:
		return op | wideIntegers
	case ir.F64:
		return op | wideFloats
	}
	return op
}

func (g *generator) loadSlot(to register, t ir.Type, offset int) {
	g.transfer(kindOf(t, t.Bits()/8)|loads, to, frameReg, uint32(offset))
}

func (g *generator) loadWord(to register, index int) { g.loadSlot(to, ir.I64, 8*index) }

func (g *generator) changeWord(index int, op opcode, by register) {
	g.loadWord(spareA, index)
	g.op(op|wideIntegers, spareA, spareA, by)
	g.transfer(kindOf(ir.I64, 8), spareA, frameReg, uint32(8*index))
}

// read returns the register that holds r, after loading a spare one if necessary. It leaves the flags alone.
func (g *generator) read(r ir.Reg, spare register) register {
	if reg, ok := g.registers[r]; ok {
		return reg
	}
	if c := g.program.Registers[r]; c.IsConst && !c.Type.IsFloat() && c.Bits <= math.MaxUint32 {
		g.loadImm(spare, uint32(c.Bits))
	} else {
		g.loadSlot(spare, c.Type, g.slot(r))
	}
	return spare
}

// target returns the machine register in which to compute r. If r is spilled, that is a scratch register, which write
// then stores.
func (g *generator) target(r ir.Reg) register {
	if reg, ok := g.registers[r]; ok {
		return reg
	}
	return spareA
}

// write emits the move of a machine register to where the variable r lives: its own register, or its slot in the frame.
func (g *generator) write(r ir.Reg, from register) {
	t := g.program.TypeOf(r)
	switch to, hasRegister := g.registers[r]; {
	case !hasRegister:
		g.transfer(kindOf(t, t.Bits()/8), from, frameReg, uint32(g.slot(r)))
	case to == from:
	case t.IsFloat():
		g.op(sized(opFloatMove, t), to, from, 0)
	default:
		g.op(sized(opOr, t), to, zeroReg, from)
	}
}

// instruction emits the machine code for instruction i of the program.
func (g *generator) instruction(i int) {
	switch in := &g.program.Code[i]; in.Op {
	case ir.EndLoop:
	case ir.Label, ir.Loop:
		g.place(int(in.Imm))
	case ir.Jump:
		if !g.fallsThrough(i+1, in.Imm) {
			g.jump(g.condition(in.Cond), int(in.Imm))
		}
	case ir.Stop:
		g.jump(g.condition(in.Cond), g.stopLabel(in.Imm))
	case ir.Return:
		g.combine(ir.Minima, g.read(in.A, spareB), frameReg, 8*leastFuelWord)
	case loadBase:
		if reg, ok := g.registers[in.Dst]; ok {
			g.loadSlot(reg, ir.I64, g.slot(in.Dst))
		}
	case ir.Store:
		g.access(in, kindOf(g.program.TypeOf(in.B), int(in.Size)), g.read(in.B, spareB))
	case ir.Accumulate:
		const timesEight = 3 << 10
		g.op(opAdd|wideIntegers|timesEight, baseReg, g.read(in.Cond.X, baseReg), g.read(in.A, spareA))
		g.combine(in.Imm, g.read(in.B, spareB), baseReg, 0)
	case ir.Move:
		g.write(in.Dst, g.read(in.A, g.target(in.Dst)))
	default:
		g.compute(in, g.target(in.Dst))
		g.write(in.Dst, g.target(in.Dst))
	}
}

// compute emits an instruction that has a result, and leaves the result in dst.
func (g *generator) compute(in *ir.Instr, dst register) {
	switch t := g.program.TypeOf(in.Dst); {
	case in.Op == ir.Item:
		g.loadSlot(dst, t, 8*itemWord)
	case in.Op == ir.Uniform:
		g.loadSlot(dst, t, 8*(firstUniformWord+int(in.Imm)))
	case in.Op == ir.Load:
		g.access(in, kindOf(t, int(in.Size))|loads, dst)
	case in.Op == ir.Select:
		cc := g.condition(in.Cond)
		g.choose(t, cc, dst, g.read(in.A, spareA), g.read(in.B, spareB))
	case in.Op == ir.Convert, in.Op == ir.ExtendU, in.Op == ir.Bitcast:
		g.convert(in, dst)
	case t.IsFloat():
		g.float(in, dst)
	default:
		g.integer(in, dst)
	}
}

// condition emits a comparison, and returns the code under which c holds.
func (g *generator) condition(c ir.Cond) conditionCode {
	if c.Test == ir.Always {
		return unconditional
	}
	t, x := g.program.TypeOf(c.X), g.read(c.X, spareA)
	codes := [...]conditionCode{
		ir.Equal: equal, ir.Less: less, ir.AtMost: lessOrEqual, ir.LessU: below, ir.AtMostU: belowOrEqual,
	}
	switch y := g.program.Registers[c.Y]; {
	case t.IsFloat(): // These two codes are false for a NaN.
		codes[ir.Less], codes[ir.AtMost] = negative, belowOrEqual
		g.op(sized(opFloatCompare, t), 0, x, g.read(c.Y, spareB))
	case y.IsConst && y.Bits <= maxImm:
		g.opImm(sized(opCompareImm, t), zeroReg, x, y.Bits)
	default:
		g.op(sized(opCompare, t), zeroReg, x, g.read(c.Y, spareB))
	}
	return codes[c.Test] ^ conditionCode(bit(c.Negated))
}

func (g *generator) choose(t ir.Type, cc conditionCode, dst, chosen, otherwise register) {
	op := opSelect
	if t.IsFloat() {
		op = opFloatSelect
	}
	g.op(sized(op, t)|opcode(cc)<<12, dst, chosen, otherwise)
}

// combine accumulates a value into a 64-bit cell in memory, as a sum, a minimum or a maximum according to list.
func (g *generator) combine(list uint32, value, base register, offset uint32) {
	g.transfer(kindOf(ir.I64, 8)|loads, spareA, base, offset)
	if list == ir.Sums {
		g.op(opAdd|wideIntegers, spareA, spareA, value)
	} else {
		g.op(opCompare|wideIntegers, zeroReg, spareA, value)
		g.choose(ir.I64, [...]conditionCode{ir.Minima: less, ir.Maxima: greater}[list], spareA, spareA, value)
	}
	g.transfer(kindOf(ir.I64, 8), spareA, base, offset)
}

// baseOf returns the register and the offset to which a load or a store adds its position.
func (g *generator) baseOf(in *ir.Instr) (base register, offset uint32) {
	if in.Window == ir.Stack {
		return frameReg, in.Imm + uint32(g.stack)
	}
	return g.read(in.Cond.X, baseReg), in.Imm
}

// access emits a load or a store of r.
func (g *generator) access(in *ir.Instr, kind opcode, r register) {
	base, offset := g.baseOf(in)
	switch position := g.program.Registers[in.A]; {
	case position.IsConst:
		g.transfer(kind, r, base, offset+uint32(position.Bits))
	case offset == 0:
		g.op(opStoreAtIndex|kind, r, base, g.read(in.A, spareC))
	default:
		g.op(opAdd|wideIntegers, baseReg, base, g.read(in.A, spareC))
		g.transfer(kind, r, baseReg, offset)
	}
}
