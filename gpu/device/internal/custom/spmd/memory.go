package spmd

import "idlemesh/gpu/device/internal/custom/ir"

// load emits a Load whose result is varying.
func (b *body) load(i int, in *ir.Instr) vector {
	t, position := b.source.TypeOf(in.Dst), b.values[in.A]
	if in.Size < 8 && t == ir.I64 {
		return b.widen(ir.ExtendU, t, b.loadAs(ir.I32, i, *in, position)[0])
	}
	return b.loadAs(t, i, *in, position)
}

// loadAs emits a load whose result has the type t, which is as narrow as possible.
func (b *body) loadAs(t ir.Type, i int, in ir.Instr, position value) vector {
	in.Dst = 0
	if word, ok := b.loadField(i, in, position); ok {
		return b.reinterpret(t, vector{word})
	}
	switch {
	case isPrivate(in.Window):
		return b.loadPrivate(t, in, position)
	case position.base == 0, b.active != b.all && i >= b.speculatesBefore:
		return b.gather(t, in, b.safePositions(position))
	case b.active != b.all: // The inactive lanes are loaded too, and nothing has checked their positions.
		b.guard(b.ifNotLinear, b.allAtMost(position, uint64(in.Imm)+uint64(in.Size), b.sizeOf(in.Window)))
	}
	low, distance := b.extent(position)
	in.A = low
	if position.stride == int64(in.Size) {
		return b.loadVector(t, in)
	}
	if position.stride < 0 {
		in.Imm += uint32(distance)
	}
	return b.loadLanes(t, func(lane uint32) ir.Instr {
		element := in
		element.Imm += lane * uint32(position.stride)
		return element
	})
}

// safePositions returns the positions of an access, with zero in the inactive lanes. That is within the window, because
// the position of an active item is.
func (b *body) safePositions(position value) vector {
	return b.whereActive(position.vector, vector{b.none})
}

// loadVector loads consecutive elements, of which an instruction describes the first.
func (g *gang) loadVector(t ir.Type, first ir.Instr) vector {
	return build(t, func(half int) ir.Reg {
		in := first
		in.Op, in.Imm = LoadVector, in.Imm+uint32(half)*g.vectorSize
		return g.define(t, true, in)
	})
}

// loadLanes loads the lanes one by one. The function describes the access for each.
func (g *gang) loadLanes(t ir.Type, element func(lane uint32) ir.Instr) vector {
	var in ir.Instr
	count := g.vectorSize / sizeOf(t)
	loaded := build(t, func(half int) (r ir.Reg) {
		for lane := range count {
			in = element(uint32(half)*count + lane)
			in.Op, in.B, in.Lane = LoadLane, r, uint8(lane)
			r = g.define(t, true, in)
		}
		return r
	})
	if in.Size < 4 {
		return g.applyWith(ir.And, loaded, 1<<(8*in.Size)-1)
	}
	return loaded
}

// gather emits a load with a position for each lane. Single loads are about as fast as a CPU's gather instruction, and
// much faster where microcode has slowed that down.
func (g *gang) gather(t ir.Type, in ir.Instr, positions vector) vector {
	at := g.spill(0, positions)
	return g.loadLanes(t, func(lane uint32) ir.Instr {
		in.A = g.frameLoad(ir.I32, g.word(0), at+4*lane)
		return in
	})
}
