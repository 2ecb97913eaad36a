package cpu

import (
	"math"

	"idlemesh/gpu/kernel"
)

// This file balances the operands of a block-scaled matmul, and keeps their coarse lines out of the integer product.

// coarseScale is a NaN that replaces the scale of a coarse block. No other block has a scale of NaN, because it is
// finite and its squares do not overflow.
const coarseScale = 0x7fc00000

// A guard holds what a product has learned about its operands.
type guard struct {
	ofA, ofB []float32 // the factors of each term, in whole blocks
	live     []int     // the number of terms in each block that are not dead

	isCoarseRow []bool
	columns     []int // the coarse ones
	moved       []movedRow
	// skipsIntegers says that one pass has all columns, and that they are all coarse.
	skipsIntegers bool
	coarse        coarsePart
}

// A movedRow is a row whose integers have taken the place of a coarse row in the panels. Both count from the first row
// of the pass.
type movedRow struct{ from, to int }

// balance prepares the guard of a product with m rows and n columns.
func (o *call) balance(p scaledProduct, m, n int) {
	g, blocks := p.guard, p.b.blocks
	g.ofA, g.ofB = grow(g.ofA, blocks*kernel.RotatedBlock), grow(g.ofB, blocks*kernel.RotatedBlock)
	g.live, g.isCoarseRow = append(g.live[:0], make([]int, blocks)...), append(g.isCoarseRow[:0], make([]bool, m)...)
	g.columns = g.columns[:0]
	o.scaled = p
	o.scaled.b.count = min(n, kernel.BalanceColumns)
	o.forBlocks(ceilDiv(p.b.depth, stagedColumns), (*call).balanceTerms)
}

// balanceTerms finds the factors of stagedColumns terms from the first columns of B.
func (o *call) balanceTerms(task int) {
	x, g := &o.scaled.b, o.scaled.guard
	first := task * stagedColumns
	terms := min(stagedColumns, x.depth-first)
	s := o.getScratch()
	defer o.scratch.Put(s)
	s.image = grow(s.image, stagedColumns)
	staged := s.image
	var sizes [stagedColumns]rowSize
	if x.byRows {
		for line := range x.count {
			for k, v := range o.stored(x, line*x.lead+first, staged[:terms]) {
				sizes[k] += sizeOf(v)
			}
		}
	} else {
		whole := max(x.count, x.dtype.Format().Elements)
		for k := range terms {
			var sum rowSize
			for _, v := range o.stored(x, (first+k)*x.lead, staged[:whole])[:x.count] {
				sum += sizeOf(v)
			}
			sizes[k] = sum
		}
	}
	for i := range min(stagedColumns, len(g.ofA)-first) {
		k := first + i
		g.ofA[k] = sizes[i].factor()
		g.ofB[k] = 1 / g.ofA[k]
		if sizes[i] != 0 {
			g.live[k/kernel.RotatedBlock]++
		}
	}
}

// stored returns len(room) consecutive elements of an operand as float32. It uses room if it must convert them.
func (o *call) stored(x *scaledOperand, at int, room []float32) []float32 {
	if x.dtype == kernel.F32 {
		return floats(x.words)[at:][:len(room)]
	}
	o.expand(x.dtype, room, asBytes(x.words)[x.dtype.Format().Size(at):])
	return room
}

// A rowSize has the number of some nonzero elements in its high half, and the sum of their exponents in the low one.
type rowSize uint32

func sizeOf(v float32) rowSize {
	const leastExponent, mostExponent = 87, 167
	magnitude := math.Float32bits(v) << 1
	size := rowSize(1<<16 | min(max(magnitude>>24, leastExponent), mostExponent))
	if magnitude == 0 {
		size = 0
	}
	return size
}

// factor returns about the geometric mean of the elements, or zero if there are none.
func (s rowSize) factor() float32 {
	return math.Float32frombits(uint32(128*(s&0xffff)/max(s>>16, 1)) << 16)
}

// balanceBlock multiplies the nonzero elements of one block of nr adjacent lines by their factors. It counts each
// line's resolved elements, which in a line of zeros are all.
func (o *call) balanceBlock(to, from []float32, stride int, factors []float32, resolved *[nr]int32) {
	if o.balanceBlockSIMD(to, from, stride, factors, resolved) {
		return
	}
	for line := range nr {
		var s [4]float32
		isZero := true
		for i := range kernel.RotatedBlock {
			var v float32
			if x := from[i*stride+line]; x != 0 {
				v = x * factors[i]
			}
			to[i*nr+line] = v
			s[i%4] = fma(v, v, s[i%4])
			isZero = isZero && v == 0
		}
		limit := fma((s[0]+s[1])+(s[2]+s[3]), kernel.ResolvedShare, 0x1p-110)
		resolved[line] = 0
		for i := range kernel.RotatedBlock {
			if v := to[i*nr+line]; isZero || v*v > limit {
				resolved[line]++
			}
		}
	}
}

// isCoarse reports whether a line in the panels has a coarse block.
func (x *scaledOperand) isCoarse(line int) bool {
	scales := x.panels[line/nr*x.panelWords():][:x.panelWords()]
	for at := x.scalesAt() + line%nr; at < len(scales); at += x.blockWords() {
		if scales[at] == coarseScale {
			return true
		}
	}
	return false
}

// dropCoarseColumns notes the coarse columns in the panels, and gives them scales of zero, so that they add nothing to
// their sums. The product has n columns.
func (p *scaledProduct) dropCoarseColumns(n int) {
	if p.guard == nil {
		return
	}
	for line := range p.b.count {
		if !p.b.isCoarse(line) {
			continue
		}
		p.guard.columns = append(p.guard.columns, p.b.first+line)
		for i := range p.b.blocks {
			p.b.block(line, i)[p.b.scalesAt()+line%nr] = 0
		}
	}
	p.guard.skipsIntegers = p.b.count == n && len(p.guard.columns) == n
}

// dropCoarseRows notes the coarse rows in the panels, and replaces them with the last of the others.
func (p *scaledProduct) dropCoarseRows() {
	g, a := p.guard, &p.a
	if g == nil {
		return
	}
	isCoarse := g.isCoarseRow[a.first:][:a.count]
	for line := range isCoarse {
		isCoarse[line] = a.isCoarse(line)
	}
	g.moved = g.moved[:0]
	for line := 0; line < a.count; line++ {
		if !isCoarse[line] {
			continue
		}
		a.count--
		for a.count > line && isCoarse[a.count] {
			a.count--
		}
		if a.count > line {
			g.moved = append(g.moved, movedRow{from: a.count, to: line})
		}
	}
	for i := range a.blocks {
		for _, row := range g.moved {
			from, to := a.block(row.from, i)[row.from%nr:], a.block(row.to, i)[row.to%nr:]
			for word := 0; word < len(from); word += nr {
				to[word] = from[word]
			}
		}
	}
}

// swapMovedRows exchanges the rows of Dst as dropCoarseRows has moved their integers.
func (p *scaledProduct) swapMovedRows() {
	if p.guard == nil {
		return
	}
	var held [stagedColumns]float32
	for _, row := range p.guard.moved {
		x, y := p.dst.v[row.from*p.dst.rowStride:][:p.b.count], p.dst.v[row.to*p.dst.rowStride:][:p.b.count]
		for len(x) > 0 {
			n := copy(held[:], x)
			copy(x[:n], y)
			copy(y, held[:n])
			x, y = x[n:], y[n:]
		}
	}
}
