package cpu

import "idlemesh/gpu/kernel"

// This file computes the coarse rows and columns of a block-scaled matmul in float32.

const (
	// maxGathered is about the most elements in the copy of some lines, or in their results.
	maxGathered = 4 << 20
	// A task copies gatherRows stored rows, or adds as many rows of results.
	gatherRows = 32
)

// A coarsePart is the float32 product of some rows and some columns.
type coarsePart struct {
	rows, columns []int
	sums          []float32
	starts        bool // the rows have not been set to the start of their sums and the bias

	// These describe the lines that are being copied.
	source *scaledOperand
	lines  []int
	copied []float32

	all, coarseRows []int // memory for the lists
}

// multiplyCoarse completes a product with m rows and n columns after its integers have been multiplied.
func (o *call) multiplyCoarse(whole scaledProduct, m, n int) {
	o.scaled = whole
	g := whole.guard
	part := &g.coarse
	for len(part.all) < max(m, n) {
		part.all = append(part.all, len(part.all))
	}
	if g.skipsIntegers {
		o.multiplyLines(part.all[:m], g.columns, true)
	} else {
		part.coarseRows = part.coarseRows[:0]
		for row, isCoarse := range g.isCoarseRow {
			if isCoarse {
				part.coarseRows = append(part.coarseRows, row)
			}
		}
		o.multiplyLines(part.coarseRows, part.all[:n], true)
		if len(part.coarseRows) < m {
			o.multiplyLines(part.all[:m], g.columns, false)
		}
	}
	o.scaled, part.source = scaledProduct{}, nil // The call and the guard outlive the buffers.
}

// multiplyLines adds the products of some rows and columns to Dst. If starts is set, it first sets those results to the
// start of their sums and the bias. Otherwise it leaves the coarse rows alone.
func (o *call) multiplyLines(rows, columns []int, starts bool) {
	if len(rows) == 0 || len(columns) == 0 {
		return
	}
	p := &o.scaled
	part := &p.guard.coarse
	part.starts = starts
	s := o.getScratch()
	defer o.scratch.Put(s)
	width := max(1, maxGathered/p.b.depth/stagedColumns) * stagedColumns
	height := max(1, maxGathered/max(p.a.depth, min(width, len(columns))))
	for column := 0; column < len(columns); column += width {
		part.columns = columns[column:min(len(columns), column+width)]
		b := o.linesOf(&p.b, part.columns, &s.b).transposed()
		for row := 0; row < len(rows) && !stopped(o.stop); row += height {
			part.rows = rows[row:min(len(rows), row+height)]
			m, n := len(part.rows), len(part.columns)
			a := o.linesOf(&p.a, part.rows, &s.a)
			part.sums = grow(part.sums, m*n)
			o.multiply(matmul{m: m, n: n, k: p.a.depth, a: a, b: b, dst: rowMajor(part.sums, n), alpha: 1}, 1)
			o.forBlocks(ceilDiv(m, gatherRows), (*call).addCoarseSums)
		}
	}
}

func isConsecutive(lines []int) bool { return lines[len(lines)-1]-lines[0] == len(lines)-1 }

// linesOf returns a float32 matrix with a row for each of some ascending lines. It may copy them to memory.
func (o *call) linesOf(x *scaledOperand, lines []int, memory *[]float32) matrix {
	if x.dtype == kernel.F32 && isConsecutive(lines) {
		stored := rowMajor(floats(x.words), x.lead)
		if x.byRows {
			return stored.from(lines[0] * x.lead)
		}
		return stored.from(lines[0]).transposed()
	}
	part := &o.scaled.guard.coarse
	*memory = grow(*memory, len(lines)*x.depth)
	part.source, part.lines, part.copied = x, lines, *memory
	if x.byRows {
		o.forBlocks(ceilDiv(len(lines), gatherRows), (*call).gatherStoredRows)
		return rowMajor(*memory, x.depth)
	}
	o.forBlocks(ceilDiv(x.depth, gatherRows), (*call).gatherStoredColumns)
	return rowMajor(*memory, len(lines)).transposed()
}

func (o *call) gatherStoredRows(task int) {
	part := &o.scaled.guard.coarse
	x := part.source
	for i := task * gatherRows; i < min(len(part.lines), (task+1)*gatherRows); i++ {
		to := part.copied[i*x.depth:][:x.depth]
		copy(to, o.stored(x, part.lines[i]*x.lead, to))
	}
}

func (o *call) gatherStoredColumns(task int) {
	part := &o.scaled.guard.coarse
	x, lines := part.source, part.lines
	unit := max(1, x.dtype.Format().Elements)
	first, end := lines[0]/unit*unit, ceilDiv(lines[len(lines)-1]+1, unit)*unit
	s := o.getScratch()
	defer o.scratch.Put(s)
	s.image = grow(s.image, end-first)
	for k := task * gatherRows; k < min(x.depth, (task+1)*gatherRows); k++ {
		from, to := o.stored(x, k*x.lead+first, s.image), part.copied[k*len(lines):][:len(lines)]
		if isConsecutive(lines) {
			copy(to, from[lines[0]-first:])
			continue
		}
		for i, line := range lines {
			to[i] = from[line-first]
		}
	}
}

func (o *call) addCoarseSums(task int) {
	p := &o.scaled
	part := &p.guard.coarse
	n := len(part.columns)
	for i := task * gatherRows; i < min(len(part.rows), (task+1)*gatherRows); i++ {
		dst, sums := p.dst.v[part.rows[i]*p.dst.rowStride:], part.sums[i*n:][:n]
		if part.starts { // These columns are consecutive.
			dst = dst[part.columns[0]:][:n]
			if !p.addTo {
				clear(dst)
			}
			if len(p.bias) > 0 {
				o.add(dst, dst, p.bias[part.columns[0]:][:n])
			}
			o.add(dst, dst, sums)
		} else if !p.guard.isCoarseRow[part.rows[i]] {
			for j, column := range part.columns {
				dst[column] = canon(dst[column] + sums[j])
			}
		}
	}
}
