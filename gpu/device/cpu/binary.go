package cpu

import "idlemesh/gpu/kernel"

// binaryAxes returns the axes of the operands A and B of a Binary command.
func binaryAxes(c *kernel.Command) (a, b axes) {
	a = denseAxes(c)
	b = a
	for axis := range a.stride {
		a.stride[axis] = int(c.Params[kernel.BinaryStridesA+axis])
		b.stride[axis] = int(c.Params[kernel.BinaryStridesB+axis])
	}
	return a, b
}

func (o *call) binary() {
	n := denseAxes(o.c).n
	count := n[alongM] * n[alongN] * n[alongK] * n[alongL]
	across := transposedAxis(o.c)
	if across < 0 {
		o.forSpans(count, 2, (*call).binarySpan)
		return
	}
	rows, columns := n[across], n[alongL]
	width := min(columns, tileWidth)
	height := min(rows, tileLen/width)
	o.grid = grid{rowBlocks: ceilDiv(rows, height), colBlocks: ceilDiv(columns, width), height: height, width: width}
	o.forRows(count/(rows*columns)*o.grid.rowBlocks*o.grid.colBlocks, 4*height*width, (*call).binaryTile)
}

// binarySpan computes the output elements from lo to hi.
func (o *call) binarySpan(lo, hi int) {
	x, y := binaryAxes(o.c)
	f, k, l := o.c.Params[kernel.BinaryFunction], int(o.c.K), int(o.c.L)
	stepA, stepB := x.stride[alongL], y.stride[alongL]
	if max(stepA, stepB) > 1 || l < shortRow && l%lanes != 0 {
		o.binaryGathered(&x, &y, lo, hi)
		return
	}
	// The hardware prefetches only within a page, so it cannot follow short rows that lie in different ones.
	const pageLen, rowsAhead = 1024, 3
	isScattered := stepA == 1 && l <= pageLen/4 && x.stride[alongK] >= pageLen
	for i, j := lo/l, lo%l; lo < hi; {
		// The divisions cost more than a short run, so they are repeated only when the third axis starts over.
		a, b := x.offset(i*l), y.offset(i*l)
		for end := i - i%k + k; i < end && lo < hi; i, j = i+1, 0 {
			if isScattered && i+rowsAhead < end {
				prefetchRow(l, &floats(o.a)[a+rowsAhead*x.stride[alongK]])
			}
			dst := floats(o.dst)[lo:min(hi, lo+l-j)]
			o.combine(f, dst, floats(o.a)[a+j*stepA:], floats(o.b)[b+j*stepB:], stepA, stepB)
			lo += len(dst)
			a += x.stride[alongK]
			b += y.stride[alongK]
		}
	}
}

// binaryGathered is binarySpan for operands whose rows do not fill vectors.
func (o *call) binaryGathered(x, y *axes, lo, hi int) {
	s := o.getScratch()
	defer o.scratch.Put(s)
	s.a, s.b = grow(s.a, expressionRun), grow(s.b, expressionRun)
	for ; lo < hi; lo += expressionRun {
		n := min(expressionRun, hi-lo)
		a, b := x.read(s.a[:n], floats(o.a), lo), y.read(s.b[:n], floats(o.b), lo)
		o.combine(o.c.Params[kernel.BinaryFunction], floats(o.dst)[lo:][:n], a, b, strideOf(a), strideOf(b))
	}
}

// A command with a transposed operand works on tiles, which use all of each cache line that they read or write.
const tileWidth, tileLen = 128, 128 * 32

// transposedAxis returns an axis other than L along which an operand is dense while it has gaps along L, or else -1.
func transposedAxis(c *kernel.Command) int {
	const vector = 8
	a, b := binaryAxes(c)
	for _, x := range [...]*axes{&a, &b} {
		for axis := range alongL {
			if x.stride[alongL] > 1 && x.stride[axis] == 1 && min(x.n[axis], x.n[alongL]) >= vector {
				return axis
			}
		}
	}
	return -1
}

// binaryTile computes tile i of a command with a transposed operand. A tile's rows run along the axis in which that
// operand is dense, and its columns along the result's innermost axis, L.
func (o *call) binaryTile(i int) {
	out, across := denseAxes(o.c), transposedAxis(o.c)
	x, y := binaryAxes(o.c)
	for _, v := range [...]*axes{&out, &x, &y} {
		v.n[across], v.n[alongK] = v.n[alongK], v.n[across]
		v.stride[across], v.stride[alongK] = v.stride[alongK], v.stride[across]
	}
	g, k, l := o.grid, out.n[alongK], out.n[alongL]
	plane, top, left := i/g.colBlocks/g.rowBlocks, i/g.colBlocks%g.rowBlocks*g.height, i%g.colBlocks*g.width
	first, rows, columns := (plane*k+top)*l+left, min(g.height, k-top), min(g.width, l-left)

	s := o.getScratch()
	defer o.scratch.Put(s)
	s.a, s.b = grow(s.a, rows*columns), grow(s.b, rows*columns)
	read := func(buffer []float32, operand []uint32, v *axes) []float32 {
		from := floats(operand)[v.offset(first):]
		if v.stride[alongK] == 1 {
			o.transposeMatrix(buffer, columns, from, v.stride[alongL], columns, rows)
			return buffer
		}
		tile := axes{[4]int{1, 1, rows, columns}, v.stride}
		return tile.read(buffer, from, 0)
	}
	a, b := read(s.a, o.a, &x), read(s.b, o.b, &y)
	o.combine(o.c.Params[kernel.BinaryFunction], s.a, a, b, strideOf(a), strideOf(b))
	dst := floats(o.dst)[out.offset(first):]
	for r := range rows {
		copy(dst[r*out.stride[alongK]:], s.a[r*columns:][:columns])
	}
}
