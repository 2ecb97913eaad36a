package spmd

import "idlemesh/gpu/device/internal/custom/ir"

// accumulate emits an Accumulate for the active items.
func (b *body) accumulate(in *ir.Instr) {
	cell, term := b.values[in.A], b.values[in.B]
	combine := func(cell, term ir.Reg) { b.emit(ir.Instr{Op: ir.Accumulate, A: cell, B: term, Imm: in.Imm}) }
	if in.Imm == ir.Sums {
		b.out.AddsToSums = true
		term = b.signedTerm(term, b.shapes[in.B] == uniform)
	}
	switch isOneCell, isOneTerm := b.shapes[in.A] == uniform, b.shapes[in.B] == uniform; {
	case isOneCell && isOneTerm && in.Imm == ir.Sums:
		items := b.scalar(ir.Popcnt, b.compute(ir.I32, false, ir.Instr{Op: MaskBits, A: b.active}), 0)
		combine(cell.base, b.scalar(ir.Mul, term.base, b.compute(ir.I64, false, ir.Instr{Op: ir.ExtendU, A: items})))
	case isOneCell && isOneTerm:
		combine(cell.base, term.base)
	case isOneCell && in.Imm == ir.Sums:
		combine(cell.base, b.sumOfLanes(b.whereActive(term.vector, b.filled(ir.I64, 0))))
	case isOneTerm:
		b.eachActiveLane(cell.vector, vector{}, func(_, cell, _ ir.Reg) { combine(cell, term.base) })
	default:
		b.eachActiveLane(cell.vector, term.vector, func(_, cell, term ir.Reg) { combine(cell, term) })
	}
}

// signedTerm returns the term of a sum, which is negated while a gang is being undone.
func (b *body) signedTerm(term value, isUniform bool) value {
	if isUniform {
		return b.linearValue(b.scalar(ir.Sub, b.scalar(ir.Xor, term.base, b.undo), b.undo), 0)
	}
	undo := b.splat(b.undo)
	return value{vector: b.apply(ir.Sub, b.apply(ir.Xor, term.vector, undo), undo)}
}

func (g *gang) sumOfLanes(terms vector) ir.Reg {
	pairs := g.compute(ir.I64, true, ir.Instr{Op: ir.Add, A: terms[0], B: terms[1]})
	g.emit(g.frameStore(g.word(0), g.scratch, pairs))
	sum := g.frameLoad(ir.I64, g.word(0), g.scratch)
	for at := uint32(8); at < g.vectorSize; at += 8 {
		sum = g.scalar(ir.Add, sum, g.frameLoad(ir.I64, g.word(0), g.scratch+at))
	}
	return sum
}
