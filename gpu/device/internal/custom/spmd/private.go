package spmd

import (
	"math/bits"

	"idlemesh/gpu/device/internal/custom/ir"
)

// The stacks and the rows of a gang are private memory in the frame. They are interleaved word by word, or in the
// units of rowUnitOf, so an access at a uniform position takes whole vectors.

// startOf returns the offset of a private window in the frame.
func (g *gang) startOf(w ir.Window) uint32 {
	if w == ir.Stack {
		return g.privateStack
	}
	return g.privateRow
}

func (g *gang) hasWideUnits(w ir.Window) bool { return w == ir.Row && g.rowUnit == 8 }

func (g *gang) logLanes() uint64 { return uint64(bits.TrailingZeros32(g.lanes)) }

// wordAt returns the access to the vector that holds the word of an access at a uniform position. For an access to a
// part of that word, it also returns the number of bits below that part.
func (b *body) wordAt(in ir.Instr, position ir.Reg) (word ir.Instr, shift vector) {
	if in.Size < 4 {
		exact := b.with(ir.Add, position, uint64(in.Imm))
		shift = b.splat(b.with(ir.Shl, b.with(ir.And, exact, 3), 3))
		position, in.Imm = b.with(ir.And, exact, ^uint64(3)), 0
	}
	offset := b.startOf(in.Window) + in.Imm*b.lanes
	return b.frameAccess(LoadVector, b.with(ir.Shl, position, b.logLanes()), offset, 4), shift
}

// addressesOf returns for each lane the distance of an access from the start of its private window.
func (b *body) addressesOf(in ir.Instr, position value) vector {
	exact := b.applyWith(ir.Add, b.safePositions(position), uint64(in.Imm))
	inWord := b.shiftBy(ir.Shl, vector{b.laneNumbers}, 2)
	if in.Size < 4 {
		inWord = b.apply(ir.Add, inWord, b.applyWith(ir.And, exact, 3))
		exact = b.applyWith(AndNot, exact, 3)
	}
	return b.apply(ir.Add, b.shiftBy(ir.Shl, exact, b.logLanes()), inWord)
}

// wordsOf returns the two accesses that make up one of 8 bytes.
func wordsOf(in ir.Instr) (low, high ir.Instr) {
	in.Size = 4
	low, high = in, in
	high.Imm += 4
	return low, high
}

func (b *body) loadPrivate(t ir.Type, in ir.Instr, position value) vector {
	switch {
	case in.Size == 8 && !b.hasWideUnits(in.Window):
		low, high := wordsOf(in)
		return b.reinterpret(t, b.join(b.loadPrivate(ir.I32, low, position), b.loadPrivate(ir.I32, high, position)))
	case position.base == 0 || position.stride != 0:
		return b.gather(t, b.frameAccess(ir.Load, 0, b.startOf(in.Window), uint32(in.Size)), b.addressesOf(in, position))
	}
	word, shift := b.wordAt(in, position.base)
	loaded := b.loadVector(t, word)
	if in.Size < 4 {
		return b.applyWith(ir.And, b.apply(ir.ShrU, loaded, shift), 1<<(8*in.Size)-1)
	}
	return loaded
}

// storePrivate emits a Store, which only a private window allows.
func (b *body) storePrivate(in *ir.Instr) {
	position, stored := b.values[in.A], b.values[in.B].vector
	if b.typeOf(stored[0]).Bits() == 32 || b.hasWideUnits(in.Window) {
		b.storeUnit(*in, position, stored)
		return
	}
	low, high := b.split(stored)
	if in.Size < 8 {
		b.storeUnit(*in, position, low)
		return
	}
	first, second := wordsOf(*in)
	b.storeUnit(first, position, low)
	b.storeUnit(second, position, high)
}

// storeUnit emits a store that lies within one of the units by which its window is interleaved.
func (b *body) storeUnit(in ir.Instr, position value, stored vector) {
	if position.base == 0 || position.stride != 0 {
		b.eachActiveLane(b.addressesOf(in, position), stored, func(_, address, element ir.Reg) {
			store := b.frameStore(address, b.startOf(in.Window), element)
			store.Size = in.Size
			b.emit(store)
		})
		return
	}
	word, shift := b.wordAt(in, position.base)
	old := b.loadVector(b.typeOf(stored[0]), word)
	if in.Size < 4 {
		part := b.apply(ir.Shl, b.filled(ir.I32, 1<<(8*in.Size)-1), shift)
		stored = b.apply(ir.Or, b.apply(AndNot, old, part), b.apply(ir.And, b.apply(ir.Shl, stored, shift), part))
	}
	b.storeVector(word.A, word.Imm, b.whereActive(stored, old))
}
