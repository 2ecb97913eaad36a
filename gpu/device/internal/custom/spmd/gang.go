package spmd

import (
	"unsafe"

	"idlemesh/gpu/device/internal/custom/ir"
)

// A gang emits the loop over all gangs, and holds what the copies of the kernel's code share.
type gang struct {
	emitter
	source     *ir.Program
	flow       *controlFlow
	lanes      uint32
	vectorSize uint32 // in bytes
	rowSize    uint32
	rowUnit    uint32 // see rowUnitOf

	// These are offsets in the Stack window of the result.
	scratch, privateStack, privateRow uint32

	laneNumbers ir.Reg
	all, none   ir.Reg // masks
	steps       map[ir.Register]vector
	undo        ir.Reg // State.Undo as an I64
	sizes       map[ir.Window]ir.Reg

	firstItem ir.Reg // of the current gang
	firstRow  ir.Reg // its position in the Row window
	fuelLeft  ir.Reg // receives a vector with the fuel that its items have left
	giveUp    uint32 // a label
}

// scratchVectors is the size of the memory through which values pass between vectors and scalars. It holds two operands
// and a result of 64 bits.
const scratchVectors = 6

func newGang(p *ir.Program, lanes int, rowSize uint32) *gang {
	g := &gang{source: p, flow: newControlFlow(p), lanes: uint32(lanes), vectorSize: 4 * uint32(lanes), rowSize: rowSize}
	g.rowUnit = rowUnitOf(p, rowSize)
	g.out = &Program{Program: *p, Lanes: lanes}
	g.out.Registers, g.out.Code, g.out.Labels = nil, nil, 0
	g.consts, g.steps, g.sizes = map[ir.Register]ir.Reg{}, map[ir.Register]vector{}, map[ir.Window]ir.Reg{}
	g.hoisted, g.local, g.sums = map[ir.Instr]ir.Reg{}, map[ir.Instr]ir.Reg{}, map[ir.Reg]sum{}
	g.newRegister(ir.I32, false, invariant) // This takes the number zero.

	g.scratch = (uint32(unsafe.Sizeof(State{})) + g.vectorSize - 1) / g.vectorSize * g.vectorSize
	g.privateStack = g.scratch + scratchVectors*g.vectorSize
	g.privateRow = g.privateStack + g.lanes*p.StackSize
	g.out.StackSize = g.privateRow + g.lanes*rowSize

	for lane := range g.lanes {
		g.prologue = append(g.prologue, g.frameStore(g.word(0), g.scratch+4*lane, g.word(lane)))
	}
	g.laneNumbers = g.defineOnce(ir.I32, true, g.frameAccess(LoadVector, g.word(0), g.scratch, 4))
	g.all, g.none = g.filled(ir.I32, 1<<32-1)[0], g.filled(ir.I32, 0)[0]
	g.undo = g.compute(ir.I64, false, ir.Instr{Op: ir.Convert, A: g.argument(unsafe.Offsetof(State{}.Undo))})
	return g
}

// argument returns an I32 of the State.
func (g *gang) argument(offset uintptr) ir.Reg {
	return g.defineOnce(ir.I32, false, g.frameAccess(ir.Load, g.word(0), uint32(offset), 4))
}

// sizeOf returns the size of a window that all items share.
func (g *gang) sizeOf(w ir.Window) ir.Reg {
	if g.sizes[w] == 0 {
		g.sizes[w] = g.argument(unsafe.Offsetof(State{}.Sizes) + 4*uintptr(w))
	}
	return g.sizes[w]
}

// run emits the whole program. It returns false if the source is too large.
func (g *gang) run() (ok bool) {
	limit := g.compute(ir.I32, false, ir.Instr{Op: ir.Uniform, Imm: ir.FuelLimit})
	items := g.argument(unsafe.Offsetof(State{}.Items))
	done := g.newVariable(g.word(0))
	leastOfAll, leastOfGroups := g.newVariable(limit), g.newVariable(g.constant(ir.I64, 0))
	leastInGroup := g.newVariable(g.splat(limit)[0])
	g.fuelLeft, g.giveUp = g.newRegister(ir.I32, true, variable), g.newLabel()
	g.repeat(func() ir.Cond {
		g.firstItem = g.scalar(ir.Add, done, g.compute(ir.I32, false, ir.Instr{Op: ir.Item}))
		g.firstRow = g.with(ir.Mul, done, uint64(g.rowSize))
		ok = g.runItems()
		g.copyRows(true)
		g.emit(ir.Instr{Op: ir.Min, Dst: leastInGroup, A: leastInGroup, B: g.fuelLeft})
		g.move(done, g.with(ir.Add, done, uint64(g.lanes)))

		next := g.newLabel()
		g.jumpIf(g.compare(ir.Equal, g.with(ir.And, done, ir.GroupItems-1), 0).Not(), next)
		least := g.leastLane(leastInGroup)
		g.move(leastOfAll, g.lesser(leastOfAll, least))
		g.move(leastOfGroups, g.scalar(ir.Add, leastOfGroups, g.compute(ir.I64, false, ir.Instr{Op: ir.ExtendU, A: least})))
		g.move(leastInGroup, g.splat(limit)[0])
		g.place(ir.Label, next)
		return ir.Cond{Test: ir.LessU, X: done, Y: items}
	})
	g.place(ir.Label, g.giveUp)
	least := g.leastLane(leastInGroup)
	setResult := func(offset uintptr, value ir.Reg) { g.emit(g.frameStore(g.word(0), uint32(offset), value)) }
	setResult(unsafe.Offsetof(State{}.Done), done)
	setResult(unsafe.Offsetof(State{}.LeastFuel), g.lesser(leastOfAll, least))
	setResult(unsafe.Offsetof(State{}.OpenLeastFuel), least)
	setResult(unsafe.Offsetof(State{}.GroupsLeastFuel), leastOfGroups)
	return ok
}

// runItems emits the copies of the kernel's code. It leaves out those to which no guard leads.
func (g *gang) runItems() (ok bool) {
	masked, general, finished := &fallback{label: g.newLabel()}, &fallback{label: g.newLabel()}, g.newLabel()
	for _, c := range []struct {
		entry *fallback
		body  body
	}{
		{&fallback{g.newLabel(), true}, body{speculatesBefore: g.flow.firstSum, ifNotLinear: general, ifDivergent: masked}},
		{masked, body{speculatesBefore: g.flow.firstSum, ifNotLinear: general}},
		{general, body{}},
	} {
		if !c.entry.isUsed {
			continue
		}
		g.place(ir.Label, c.entry.label)
		c.body.gang = g
		if !c.body.run() {
			return false
		}
		g.jumpIf(ir.Cond{}, finished)
	}
	g.place(ir.Label, finished)
	return true
}

func (g *gang) lesser(x, y ir.Reg) ir.Reg { return g.choose(ir.Cond{Test: ir.Less, X: x, Y: y}, x, y) }

func (g *gang) leastLane(r ir.Reg) ir.Reg {
	return g.compute(ir.I32, false, ir.Instr{Op: LeastLane, A: r})
}
