package native

import (
	"math"

	"idlemesh/gpu/device/internal/custom/ir"
)

// A generator translates one program to x86-64. The upper half of a register that holds an I32 is always zero.
type generator struct {
	assembler
	layout
}

func frameWord(index int) operand { return inFrame(8 * index) }

func newGenerator(p *ir.Program, isVector []bool) *generator {
	var vector []register
	for r := range xmmA {
		vector = append(vector, r)
	}
	g := &generator{layout: newLayout(p, isVector, []register{3, 6, 8, 9, 10, 11, 12, 13, 14, 15}, vector)}
	g.labels = make([]int, p.Labels)
	return g
}

// generate returns a function that runs items until none is left or one faults.
func generate(p *ir.Program) function {
	g := newGenerator(p, nil)
	nextItem := g.newLabel()
	g.place(nextItem)
	for i := range g.program.Code {
		g.instruction(i)
	}
	g.opImm(opAdd, true, frameWord(itemWord), 1)
	g.op(opLoad, true, rax, frameWord(firstUniformWord+ir.RowSize))
	g.op(opAddTo, true, rax, frameWord(rowWord))
	g.opImm(opSub, true, frameWord(itemsLeftWord), 1)
	g.jump(notEqual, nextItem)
	return g.function()
}

// function ends the code with a return and the stops.
func (g *generator) function() function {
	g.bytes(opReturn)
	for _, s := range g.stops {
		g.place(s.label)
		g.loadImm(rax, s.fault)
		g.op(opStore, true, rax, frameWord(faultWord))
		g.bytes(opReturn)
	}
	g.newSlot(0) // A packed operation reads 16 bytes of the last slot.
	return function{g.finish(), g.frame, g.stack}
}

func (g *generator) constant(bits uint64) operand { return inFrame(g.constantSlot(bits)) }

// locate returns the place of a variable or a constant.
func (g *generator) locate(r ir.Reg) operand {
	if reg, ok := g.registers[r]; ok {
		return inRegister(reg)
	}
	return inFrame(g.slot(r))
}

// immediate returns an integer constant if it fits in an instruction.
func (g *generator) immediate(r ir.Reg) (value int32, ok bool) {
	c := g.program.Registers[r]
	signed := c.Type.Signed(c.Bits)
	return int32(signed), c.IsConst && !c.Type.IsFloat() && signed == int64(int32(signed))
}

// load copies r to a register of its kind. It leaves the flags alone.
func (g *generator) load(to register, r ir.Reg) {
	if c := g.program.Registers[r]; c.IsConst && !c.Type.IsFloat() && c.Bits <= math.MaxUint32 {
		g.loadImm(to, uint32(c.Bits))
		return
	}
	g.loadFrom(to, g.program.TypeOf(r), g.locate(r))
}

func (g *generator) loadFrom(to register, t ir.Type, from operand) {
	switch {
	case from == inRegister(to):
	case !t.IsFloat():
		g.op(opLoad, t == ir.I64, to, from)
	case from.isMemory:
		g.vex(scalar(t)+vexLoad, false, to, 0, from)
	default:
		g.vex(vexMove, false, to, 0, from)
	}
}

// read returns the register that holds r, after loading a spare one if necessary.
func (g *generator) read(r ir.Reg, spare register) register {
	if reg, ok := g.registers[r]; ok {
		return reg
	}
	g.load(spare, r)
	return spare
}

// target returns the machine register in which to compute r. If r is spilled, that is a scratch register, which write
// then stores.
func (g *generator) target(r ir.Reg) register {
	switch reg, ok := g.registers[r]; {
	case ok:
		return reg
	case g.isFloat(r):
		return xmmA
	}
	return rax
}

// write assigns a variable from a register. It leaves the flags alone.
func (g *generator) write(r ir.Reg, from register) {
	switch to, t := g.locate(r), g.program.TypeOf(r); {
	case !to.isMemory:
		g.loadFrom(to.base, t, inRegister(from))
	case t.IsFloat():
		g.vex(scalar(t)+vexStore, false, from, 0, to)
	default:
		g.op(opStore, t == ir.I64, from, to)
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
		g.load(rdx, in.A)
		g.combine(ir.Minima, frameWord(leastFuelWord))
	case loadBase:
		if reg, ok := g.registers[in.Dst]; ok {
			g.op(opLoad, true, reg, inFrame(g.slot(in.Dst)))
		}
	case ir.Store:
		g.store(in)
	case ir.Accumulate:
		g.load(rdx, in.B)
		g.combine(in.Imm, operand{isMemory: true, base: g.read(in.Cond.X, rax), index: g.read(in.A, rcx), scale: 3})
	default:
		g.write(in.Dst, g.compute(in, g.target(in.Dst)))
	}
}

// compute emits an instruction that has a result. It returns the register that holds it, which is usually dst.
func (g *generator) compute(in *ir.Instr, dst register) register {
	t := g.program.TypeOf(in.Dst)
	switch in.Op {
	case ir.Move:
		return g.read(in.A, dst)
	case ir.Item:
		g.loadFrom(dst, t, frameWord(itemWord))
	case ir.Uniform:
		g.loadFrom(dst, t, frameWord(firstUniformWord+int(in.Imm)))
	case ir.Load:
		g.loadWindow(in, dst)
	case ir.Select:
		g.choose(in, dst)
	case ir.Convert, ir.ExtendU, ir.Bitcast:
		g.convert(in, dst)
	default:
		if !t.IsFloat() {
			return g.integer(in, dst)
		}
		g.float(in, dst)
	}
	return dst
}

// condition emits a comparison, and returns the code under which c holds.
func (g *generator) condition(c ir.Cond) conditionCode {
	var cc conditionCode
	switch _, startsWithImmediate := g.immediate(c.X); {
	case c.Test == ir.Always:
		return unconditional
	case g.isFloat(c.X):
		cc = g.compareFloats(c)
	case startsWithImmediate:
		g.arithmetic(opCompare, g.read(c.Y, rcx), c.X)
		cc = [...]conditionCode{
			ir.Equal: equal, ir.Less: greater, ir.AtMost: greaterOrEqual, ir.LessU: above, ir.AtMostU: aboveOrEqual,
		}[c.Test]
	default:
		g.arithmetic(opCompare, g.read(c.X, rcx), c.Y)
		cc = [...]conditionCode{
			ir.Equal: equal, ir.Less: less, ir.AtMost: lessOrEqual, ir.LessU: below, ir.AtMostU: belowOrEqual,
		}[c.Test]
	}
	return cc ^ conditionCode(bit(c.Negated))
}

// choose emits a Select into dst: as a blend or a conditional move where possible, and otherwise with a jump.
func (g *generator) choose(in *ir.Instr, dst register) {
	if t := g.program.TypeOf(in.Dst); t.IsFloat() && g.program.TypeOf(in.Cond.X) == t {
		g.blend(in, dst)
		return
	}
	cc, chosen, otherwise := g.condition(in.Cond), in.A, in.B
	if g.locate(chosen) == inRegister(dst) {
		cc, chosen, otherwise = cc^1, otherwise, chosen
	}
	g.load(dst, otherwise)
	if !g.isFloat(in.Dst) {
		g.op(opMoveIf+int(cc), g.isWide(in.Dst), dst, g.locate(chosen))
		return
	}
	done := g.newLabel()
	g.jump(cc^1, done)
	g.load(dst, chosen)
	g.place(done)
}

// combine accumulates RDX into a 64-bit cell in memory, as a sum, a minimum or a maximum according to list.
func (g *generator) combine(list uint32, cell operand) {
	if list == ir.Sums {
		g.op(opAddTo, true, rdx, cell)
		return
	}
	keepsCell := greater
	if list == ir.Maxima {
		keepsCell = less
	}
	g.op(opCompare, true, rdx, cell)
	g.op(opMoveIf+int(keepsCell), true, rdx, cell)
	g.op(opStore, true, rdx, cell)
}

// address returns the memory of a load or a store. It leaves RDX free.
func (g *generator) address(in *ir.Instr) operand {
	at, offset := inFrame(0), uint64(in.Imm)
	if in.Window == ir.Stack {
		offset += uint64(g.stack)
	} else {
		at.base = g.read(in.Cond.X, rax)
	}
	if position := g.program.Registers[in.A]; position.IsConst {
		offset += position.Bits
	} else {
		at.index = g.read(in.A, rcx)
	}
	if offset > math.MaxInt32 {
		g.loadFrom(rax, ir.I64, inRegister(at.base))
		g.op(opAdd, true, rax, g.constant(offset))
		at.base, offset = rax, 0
	}
	at.displacement = int32(offset)
	return at
}

// loadWindow emits an ir.Load, which reads from one of the item's ranges of memory into dst.
func (g *generator) loadWindow(in *ir.Instr, dst register) {
	at := g.address(in)
	switch {
	case g.isFloat(in.Dst):
		g.loadFrom(dst, g.program.TypeOf(in.Dst), at)
	case in.Size == 1:
		g.op(opLoadByte, false, dst, at)
	case in.Size == 2:
		g.op(opLoadHalf, false, dst, at)
	default:
		g.op(opLoad, in.Size == 8, dst, at)
	}
}

// store emits a store of in.B, with a width of in.Size bytes.
func (g *generator) store(in *ir.Instr) {
	at := g.address(in)
	if g.isFloat(in.B) {
		g.vex(scalar(g.program.TypeOf(in.B))+vexStore, false, g.read(in.B, xmmA), 0, at)
		return
	}
	value, opcode := g.read(in.B, rdx), opStore
	switch in.Size {
	case 1:
		opcode = opStoreByte
	case 2:
		g.bytes(prefixHalfWord)
	}
	g.op(opcode, in.Size == 8, value, at)
}
