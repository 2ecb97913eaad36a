package cpu

import (
	"unsafe"

	"idlemesh/gpu/kernel"
)

// This file quantizes the operands of the block-scaled matmuls. A line is a row of op(A) or a column of op(B).

// A panelBlock holds one block of nr lines, as vectors with a word for each line. The vectors of the integers come
// first, with consecutive integers in a word. The scales follow them. The assembly depends on this layout.
type panelBlock []uint32

const (
	// stagedColumns is the number of elements of a stored row that one task quantizes. It is a multiple of every type's
	// block size.
	stagedColumns = 256
	stagedStride  = stagedColumns + nr // An odd number of cache lines spreads the rows over all cache sets.
	// The staged rows are followed by a transposed block, by a balanced one, and by the work area of the SIMD code.
	transposedAt = kernel.RotatedBlock * stagedStride
	balancedAt   = transposedAt + kernel.RotatedBlock*nr
	workAt       = balancedAt + kernel.RotatedBlock*nr
	stagingLen   = workAt + kernel.RotatedBlock*nr
)

// A scaledOperand is A or B of a block-scaled matmul, with the panels of some of its lines.
type scaledOperand struct {
	words  []uint32
	dtype  kernel.DType
	lead   int
	depth  int
	byRows bool // each line is a stored row
	isB    bool
	isHalf bool // the integers have 16 bits

	first, count int // the lines in panels
	blocks       int // in each panel
	panels       []uint32
}

func newScaledOperand(words []uint32, t kernel.DType, lines, depth int, lead uint32, byRows bool) scaledOperand {
	x := scaledOperand{words: words, dtype: t, lead: int(lead), depth: depth, byRows: byRows,
		blocks: ceilDiv(depth, kernel.RotatedBlock)}
	if lead == 0 {
		x.lead = pick(byRows, depth, lines)
	}
	return x
}

func (x *scaledOperand) blockWords() int { return pick(x.isHalf, halfBlockWords, rotatedBlockWords) }

func (x *scaledOperand) scalesAt() int { return pick(x.isHalf, halfScales, rotatedScales) }

func (x *scaledOperand) panelWords() int { return x.blocks * x.blockWords() }

// block returns a block of the panel with a line, which counts from x.first.
func (x *scaledOperand) block(line, i int) panelBlock {
	return x.panels[line/nr*x.panelWords()+i*x.blockWords():][:x.blockWords()]
}

// quantizeLines fills the panels of some lines. It keeps them in the given memory, which it returns after any growth.
func (o *call) quantizeLines(x *scaledOperand, first, count int, memory []float32) []float32 {
	words := ceilDiv(count, maxTileWidth) * maxTileWidth / nr * x.panelWords()
	memory = grow(memory, words+nr)
	x.first, x.count = first, count
	x.panels = bitsOf(cacheAligned(memory)[:words])
	clear(x.panels[ceilDiv(count, nr)*x.panelWords():]) // The widest tile reads a panel beyond an odd number of them.
	o.scaled.quantizing = x
	if x.byRows {
		o.forBlocks(ceilDiv(count, nr)*ceilDiv(x.depth, stagedColumns), (*call).quantizeRows)
	} else {
		o.forBlocks(x.blocks*ceilDiv(count, stagedColumns), (*call).quantizeColumns)
	}
	return memory
}

// cacheAligned drops up to nr-1 elements, so that the rest starts at a cache line.
func cacheAligned(v []float32) []float32 {
	return v[-uintptr(unsafe.Pointer(&v[0]))%(4*nr)/4:]
}

// quantizeRows quantizes some blocks of one panel, whose lines are stored rows.
func (o *call) quantizeRows(task int) {
	x := o.scaled.quantizing
	across := ceilDiv(x.depth, stagedColumns)
	line, k := task/across*nr, task%across*stagedColumns
	rows, columns := min(nr, x.count-line), min(stagedColumns, x.depth-k)
	s := o.getScratch()
	defer o.scratch.Put(s)
	s.image = grow(s.image, stagingLen+nr)
	staging, start := cacheAligned(s.image), (x.first+line)*x.lead+k

	source, stride := staging, stagedStride
	if x.dtype == kernel.F32 && rows == nr && columns%kernel.RotatedBlock == 0 {
		source, stride = floats(x.words)[start:], x.lead
	} else {
		o.stage(staging, x, start, rows, columns, nr)
	}
	for at := 0; at < columns; at += kernel.RotatedBlock {
		o.transposeBlock(staging[transposedAt:balancedAt], source[at:], stride)
		o.fillBlock(line, (k+at)/kernel.RotatedBlock, staging[transposedAt:], nr, staging)
	}
}

// quantizeColumns quantizes one block of some panels, whose lines are stored columns.
func (o *call) quantizeColumns(task int) {
	x := o.scaled.quantizing
	across := ceilDiv(x.count, stagedColumns)
	block, line := task/across, task%across*stagedColumns
	k := block * kernel.RotatedBlock
	rows, columns := min(kernel.RotatedBlock, x.depth-k), min(stagedColumns, x.count-line)
	s := o.getScratch()
	defer o.scratch.Put(s)
	s.image = grow(s.image, stagingLen+nr)
	staging := cacheAligned(s.image)

	o.stage(staging, x, k*x.lead+x.first+line, rows, columns, kernel.RotatedBlock)
	for at := 0; at < columns; at += nr {
		o.fillBlock(line+at, block, staging[at:], stagedStride, staging)
	}
}

// stage converts a part of an operand to float32. It pads the rows with zeros to whole blocks, and adds rows of zeros
// up to a height.
func (o *call) stage(staging []float32, x *scaledOperand, start, rows, columns, height int) {
	padded := ceilDiv(columns, kernel.RotatedBlock) * kernel.RotatedBlock
	format := x.dtype.Format()
	for r := range height {
		to, at := staging[r*stagedStride:][:padded], start+r*x.lead
		switch {
		case r >= rows:
			clear(to[:columns])
		case x.dtype == kernel.F32:
			copy(to[:columns], floats(x.words)[at:])
		default:
			o.expand(x.dtype, to[:columns], asBytes(x.words)[format.Size(at):])
		}
		clear(to[columns:])
	}
}

// expand is like kernel.DType.Expand.
func (o *call) expand(t kernel.DType, dst []float32, b []byte) {
	if !o.expandSIMD(t, dst, b) {
		t.Expand(dst, b)
	}
}

// transposeBlock turns one block of nr rows into kernel.RotatedBlock rows of nr elements.
func (o *call) transposeBlock(to, from []float32, stride int) {
	if o.transposeBlockSIMD(to, from, stride) {
		return
	}
	for line := range nr {
		for k, v := range from[line*stride:][:kernel.RotatedBlock] {
			to[k*nr+line] = v
		}
	}
}

// fillBlock fills a block of the panel that starts at a line. It marks a coarse line with a scale of NaN.
func (o *call) fillBlock(line, block int, from []float32, stride int, staging []float32) {
	x, g := o.scaled.quantizing, o.scaled.guard
	dst := x.block(line, block)
	if g == nil {
		o.packBlock(dst, from, stride, staging[workAt:])
		return
	}
	var resolved [nr]int32
	factors := pick(x.isB, g.ofB, g.ofA)[block*kernel.RotatedBlock:]
	o.balanceBlock(staging[balancedAt:workAt], from, stride, factors, &resolved)
	o.packBlock(dst, staging[balancedAt:], nr, staging[workAt:])
	least := max(1, ceilDiv(g.live[block]*pick(x.isB, kernel.ResolvedInB, kernel.ResolvedInA), kernel.RotatedBlock))
	for i, count := range resolved {
		if int(count) < least {
			dst[x.scalesAt()+i] = coarseScale
		}
	}
}

// packBlock quantizes one block of nr adjacent lines, whose elements are stride apart.
func (o *call) packBlock(dst panelBlock, from []float32, stride int, work []float32) {
	x := o.scaled.quantizing
	if o.packBlockSIMD(x, dst, from, stride, work) {
		return
	}
	for line := range nr {
		var v [kernel.RotatedBlock]float32
		for i := range v {
			v[i] = from[i*stride+line]
		}
		if x.isHalf {
			dst.setHalves(line, &v)
		} else {
			dst.setRotated(line, &v, x.isB)
		}
	}
}
