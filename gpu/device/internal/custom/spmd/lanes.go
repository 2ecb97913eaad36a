package spmd

import "idlemesh/gpu/device/internal/custom/ir"

// This file has the operations that work on one lane after the other. Their operands pass through the frame, which is
// the Stack window of the result.

func (e *emitter) frameAccess(op ir.Op, position ir.Reg, offset, size uint32) ir.Instr {
	return ir.Instr{Op: op, Window: ir.Stack, Size: uint8(size), A: position, Imm: offset}
}

// frameStore returns the instruction that stores a whole scalar or vector register.
func (e *emitter) frameStore(position ir.Reg, offset uint32, value ir.Reg) ir.Instr {
	in := e.frameAccess(ir.Store, position, offset, sizeOf(e.typeOf(value)))
	in.B = value
	if e.out.IsVector[value] {
		in.Op = StoreVector
	}
	return in
}

func (e *emitter) frameLoad(t ir.Type, position ir.Reg, offset uint32) ir.Reg {
	return e.define(t, false, e.frameAccess(ir.Load, position, offset, sizeOf(t)))
}

func sizeOf(t ir.Type) uint32 { return uint32(t.Bits() / 8) }

// scratchSlot returns the offset of one of the three vectors in the scratch memory.
func (g *gang) scratchSlot(slot uint32) uint32 { return g.scratch + 2*slot*g.vectorSize }

// storeVector stores all lanes of x in the frame.
func (g *gang) storeVector(position ir.Reg, offset uint32, x vector) {
	for half := range uint32(halvesOf(g.typeOf(x[0]))) {
		g.emit(g.frameStore(position, offset+half*g.vectorSize, x[half]))
	}
}

// spill stores a vector in a slot of the scratch memory, and returns its offset.
func (g *gang) spill(slot uint32, x vector) uint32 {
	g.storeVector(g.word(0), g.scratchSlot(slot), x)
	return g.scratchSlot(slot)
}

// laneOffset returns the distance of a lane from the start of a vector of type t.
func (g *gang) laneOffset(t ir.Type, lane ir.Reg) ir.Reg {
	return g.with(ir.Shl, lane, uint64(1+halvesOf(t)))
}

// eachActiveLane emits a loop over the active lanes. Its body gets a lane's number, and its scalars of x and y. The
// second vector may be zero.
func (b *body) eachActiveLane(x, y vector, body func(lane, x, y ir.Reg)) {
	operands := []vector{x, y}
	if y == (vector{}) {
		operands = operands[:1]
	}
	for slot, v := range operands {
		b.spill(uint32(slot), v)
	}
	run := func(lane ir.Reg) {
		var scalars [2]ir.Reg
		for slot, v := range operands {
			t := b.typeOf(v[0])
			scalars[slot] = b.frameLoad(t, b.laneOffset(t, lane), b.scratchSlot(uint32(slot)))
		}
		body(lane, scalars[0], scalars[1])
	}
	runAll := func() {
		for lane := range b.lanes {
			run(b.word(lane))
		}
	}
	if b.active == b.all {
		runAll()
		return
	}
	// A mask is often full all the same, and the loop over its bits would then take most of the time.
	left := b.newVariable(b.compute(ir.I32, false, ir.Instr{Op: MaskBits, A: b.active}))
	loop, done := b.newLabel(), b.newLabel()
	b.jumpIf(b.compare(ir.Equal, left, 1<<b.lanes-1).Not(), loop)
	runAll()
	b.jumpIf(ir.Cond{}, done)
	b.place(ir.Label, loop)
	if b.mayBeEmpty { // Short code also runs for an empty mask, whose first lane would lie beyond the vector.
		b.jumpIf(b.compare(ir.Equal, left, 0), done)
	}
	b.repeat(func() ir.Cond {
		run(b.scalar(ir.Ctz, left, 0))
		b.move(left, b.scalar(ir.And, left, b.with(ir.Add, left, 1<<32-1)))
		return b.compare(ir.Equal, left, 0).Not()
	})
	b.place(ir.Label, done)
}

// laneByLane emits an operation on integers that has no form for vectors.
func (b *body) laneByLane(op ir.Op, x, y vector) vector {
	t, results := b.typeOf(x[0]), b.scratchSlot(2)
	b.eachActiveLane(x, y, func(lane, x, y ir.Reg) {
		b.emit(b.frameStore(b.laneOffset(t, lane), results, b.scalar(op, x, y)))
	})
	// A load of the whole vector would wait until all those stores have completed.
	return b.loadLanes(t, func(lane uint32) ir.Instr {
		return b.frameAccess(LoadLane, b.word(0), results+lane*sizeOf(t), sizeOf(t))
	})
}
