package spmd

import "idlemesh/gpu/device/internal/custom/ir"

// This file moves a gang's rows between their private, interleaved form and the Row window.

// QuadSize is the number of bytes in a quad, which is four lanes of 32 bits.
const QuadSize = 16

// rowUnitOf returns the number of bytes by which to interleave the rows of a program. That is 8 if it uses them only as
// whole values of 64 bits, which then need not be split into words.
func rowUnitOf(p *ir.Program, rowSize uint32) uint32 {
	for _, in := range p.Code {
		position := p.Registers[in.A]
		if in.Window == ir.Row && (in.Size != 8 || !position.IsConst || (uint32(position.Bits)+in.Imm)%8 != 0) {
			return 4
		}
	}
	return 8 - rowSize%8
}

// A rowCopy copies to the Row window if commits is set, and otherwise from there.
type rowCopy struct {
	*gang
	commits bool
}

func (g *gang) copyRows(commits bool) {
	c := rowCopy{g, commits}
	switch {
	case g.rowSize == 0:
	case g.rowSize == g.rowUnit: // Both forms are the same.
		for at := uint32(0); at < g.lanes*g.rowSize; at += g.vectorSize {
			c.transfer(true, c.private(g.word(0), at), c.shared(g.word(0), at))
		}
	case g.rowUnit == 4:
		c.each(min(g.rowSize, QuadSize), c.copyWords)
	default:
		c.each(g.rowUnit, c.copyUnits)
	}
}

// each emits a loop over the parts of a row that have some size. The last part may overlap the one before.
func (c rowCopy) each(size uint32, copyPart func(position ir.Reg)) {
	const maxUnrolled = 4
	position := c.word(0)
	if c.rowSize > maxUnrolled*size {
		position = c.newVariable(position)
		c.repeat(func() ir.Cond {
			copyPart(position)
			c.move(position, c.with(ir.Add, position, uint64(size)))
			return c.compare(ir.LessU, position, uint64(c.rowSize-size))
		})
	} else {
		for at := uint32(0); at < c.rowSize-size; at += size {
			copyPart(c.word(at))
		}
	}
	copyPart(c.word(c.rowSize - size))
}

// private returns the load at some offset from the interleaved units that have a position in the rows.
func (c rowCopy) private(position ir.Reg, offset uint32) ir.Instr {
	return c.frameAccess(ir.Load, c.with(ir.Shl, position, c.logLanes()), c.privateRow+offset, c.rowUnit)
}

// shared returns the load at some offset from a position of the first item's row.
func (c rowCopy) shared(position ir.Reg, offset uint32) ir.Instr {
	if bytes, isConst := c.constValue(position); isConst {
		position, offset = c.firstRow, offset+uint32(bytes)
	} else {
		position = c.scalar(ir.Add, position, c.firstRow)
	}
	return ir.Instr{Op: ir.Load, Window: ir.Row, Size: uint8(c.rowUnit), A: position, Imm: offset}
}

func (c rowCopy) transfer(isVector bool, from, to ir.Instr) {
	if !c.commits {
		from, to = to, from
	}
	to.Op = ir.Store
	if isVector {
		from.Op, to.Op = LoadVector, StoreVector
	}
	to.B = c.define([...]ir.Type{4: ir.I32, 8: ir.I64}[c.rowUnit], isVector, from)
	c.emit(to)
}

func (c rowCopy) copyUnits(position ir.Reg) {
	for lane := range c.lanes {
		c.transfer(false, c.private(position, lane*c.rowUnit), c.shared(position, lane*c.rowSize))
	}
}

// copyWords copies up to four words of each row.
func (c rowCopy) copyWords(position ir.Reg) {
	words := make([]ir.Reg, min(c.rowSize, QuadSize)/4)
	word := func(i int) ir.Instr { return c.private(position, uint32(i)*c.vectorSize) }
	access := func(quad, part uint32) ir.Instr { return c.shared(position, quadOffset(c.rowSize, quad, part)) }
	if c.commits {
		for i := range words {
			words[i] = c.loadVector(ir.I32, word(i))[0]
		}
		c.storeWords(words, access)
		return
	}
	for i, r := range c.loadWords(uint32(len(words)), access) {
		c.emit(c.frameStore(word(i).A, word(i).Imm, r))
	}
}
