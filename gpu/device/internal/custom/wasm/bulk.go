package wasm

import "idlemesh/gpu/device/internal/custom/ir"

// repeat emits a loop whose body runs for the positions 0, step, 2·step and so on below end. The value of end must be a
// multiple of step.
func (c *compiler) repeat(end ir.Reg, step uint32, body func(position ir.Reg)) {
	isEmpty := c.Compare(ir.Equal, end, 0)
	if holds, known := c.Decide(isEmpty); holds && known {
		return
	}
	position, loop, done := c.NewVariable(ir.I32), c.NewLabel(), c.NewLabel()
	c.JumpIf(isEmpty, done)
	c.Emit(ir.Instr{Op: ir.Move, Dst: position, A: c.Const(ir.I32, 0)})
	c.Emit(ir.Instr{Op: ir.Loop, Imm: loop})
	body(position)
	c.Emit(ir.Instr{Op: ir.Add, Dst: position, A: position, B: c.Const(ir.I32, uint64(step))})
	c.JumpIf(ir.Cond{Test: ir.LessU, X: position, Y: end}, loop)
	c.Emit(ir.Instr{Op: ir.EndLoop})
	c.Place(done)
}

// clearWindows zeroes the stack and any row that is not kept, so that an item cannot see what another has left there.
func (c *compiler) clearWindows() {
	clearWord := func(position ir.Reg) {
		c.Emit(ir.Instr{Op: ir.Store, Window: ir.Row, Size: 4, A: position, B: c.Const(ir.I32, 0)})
	}
	switch size, isConst := c.ConstValue(c.sizeOf(ir.Row)); {
	case c.signature.KeepsRows:
	case isConst:
		for position := uint64(0); position < size; position += 4 {
			clearWord(c.Const(ir.I32, position))
		}
	default:
		c.repeat(c.sizeOf(ir.Row), 4, clearWord)
	}
	c.repeat(c.Const(ir.I32, uint64(c.program.StackSize)), 8, func(position ir.Reg) {
		c.Emit(ir.Instr{Op: ir.Store, Window: ir.Stack, Size: 8, A: position, B: c.Const(ir.I64, 0)})
	})
	c.unpaid += uint64(c.program.StackSize / stackBytesPerFuel)
}

// compileBulk compiles memory.copy or memory.fill. It moves whole words if the addresses and the length allow that.
func (c *compiler) compileBulk(op uint32) {
	length := c.pop(ir.I32)
	source := c.pop(ir.I32)
	target := c.pop(ir.I32)
	c.payForBytes(length)
	all := c.Apply(ir.Or, target, length)
	if op == opMemoryCopy {
		all = c.Apply(ir.Or, all, source)
	}
	hasOddBytes := c.NonZero(c.With(ir.And, all, 3))
	move := func(size uint32) {
		c.repeat(length, size, func(position ir.Reg) { c.moveUnit(op, target, source, length, position, size) })
	}
	switch holds, known := c.Decide(hasOddBytes); {
	case known && holds:
		move(1)
	case known:
		move(4)
	default:
		bytewise, done := c.NewLabel(), c.NewLabel()
		c.JumpIf(hasOddBytes, bytewise)
		move(4)
		c.JumpIf(ir.Cond{}, done)
		c.Place(bytewise)
		move(1)
		c.Place(done)
	}
}

// payForBytes takes the fuel of a bulk operation beforehand, which also bounds its loop.
func (c *compiler) payForBytes(length ir.Reg) {
	const beyondEveryLimit = 1<<26 + 1
	c.checkFuel()
	capped := c.Choose(c.Compare(ir.LessU, length, beyondEveryLimit), length, c.Const(ir.I32, beyondEveryLimit))
	c.Emit(ir.Instr{Op: ir.Sub, Dst: c.fuel, A: c.fuel, B: c.With(ir.Mul, capped, accessFuel)})
	c.checkFuel()
}

// moveUnit writes one byte or word. A copy to a higher address runs backwards, because the ranges may overlap.
func (c *compiler) moveUnit(op uint32, target, source, length, position ir.Reg, size uint32) {
	unit := access{t: ir.I32, size: size, alignment: size}
	if op == opMemoryFill {
		unit.value = c.With(ir.Mul, c.With(ir.And, source, 0xff), 0x01010101)
	} else {
		mirrored := c.Apply(ir.Sub, c.With(ir.Sub, length, uint64(size)), position)
		position = c.Choose(ir.Cond{Test: ir.LessU, X: source, Y: target}, mirrored, position)
		unit.address = c.Apply(ir.Add, source, position)
		unit.value = c.accessAnywhere(unit)
	}
	unit.address = c.Apply(ir.Add, target, position)
	c.accessAnywhere(unit)
}
