package cpu

import "idlemesh/gpu/kernel"

// A block-scaled matmul quantizes both operands into panels, and then multiplies the panels tile by tile.

const (
	// maxScaledWords bounds the panels of one operand. A larger operand is multiplied in several passes.
	maxScaledWords = 8 << 20
	// A microkernel takes about stretchWords of a panel at a time, so that those of A stay in the L1 cache.
	stretchWords = 5 << 10
	// The stretches of a task's panels of B stay in the L2 cache for all its rows.
	scaledTaskRows, scaledTaskColumns = 8 * nr, 16 * nr
	// A microkernel computes a tile of at most these sizes.
	maxTileRows, maxTileWidth = 8, 2 * nr
)

// A scaledKernel computes one tile of Dst from some blocks of a panel of A, starting at one of its rows, and from
// the left and right halves of its columns in panels of B. The tile's rows are stride elements apart, and bias may be
// nil.
type scaledKernel func(blocks int, a, left, right *uint32, dst *float32, stride int, bias *float32, addTo int)

// A scaledProduct is a block-scaled matmul.
type scaledProduct struct {
	a, b  scaledOperand
	dst   matrix
	bias  []float32
	addTo bool // the sums start from Dst

	guard *guard // nil if the product has none

	quantizing    *scaledOperand
	multiply      scaledKernel // nil for plain Go
	height, width int          // of its tile
}

// A stretch is a range of the blocks of a product's sums.
type stretch struct {
	first, blocks int
	bias          []float32 // nil unless the stretch is the last
	addTo         int       // 1 if the sums start from Dst
}

func (o *call) gemmScaled() {
	c := o.c
	m, n, k := int(c.M), int(c.N), int(c.K)
	p := scaledProduct{
		a:     newScaledOperand(o.a, kernel.F32, m, k, c.Params[kernel.GemmLeadA], c.Flags&kernel.TransA == 0),
		b:     newScaledOperand(o.b, c.B.Type, n, k, c.Params[kernel.GemmLeadB], c.Flags&kernel.TransB != 0),
		dst:   o.matrix(o.dst, kernel.F32, n, c.Params[kernel.GemmLeadDst], false),
		bias:  floats(o.d),
		addTo: c.Flags&kernel.AddTo != 0,
	}
	if c.Flags&kernel.Unguarded != 0 {
		o.multiplyScaled(c.Op, m, n, p)
		return
	}
	s := o.getScratch()
	defer o.scratch.Put(s)
	p.guard = &s.guard
	o.balance(p, m, n)
	o.multiplyScaled(c.Op, m, n, p)
	o.multiplyCoarse(p, m, n)
}

// multiplyScaled computes a product with m rows and n columns, in as many passes as its panels need.
func (o *call) multiplyScaled(op kernel.Op, m, n int, whole scaledProduct) {
	p := &o.scaled
	*p = whole
	p.a.isHalf, p.b.isHalf = op == kernel.GemmHalf, op == kernel.GemmHalf
	p.b.isB = true
	p.multiply, p.height, p.width = o.scaledKernelSIMD(op)
	if p.multiply == nil {
		p.height, p.width = 1, nr
	}
	lines := max(1, maxScaledWords/p.a.panelWords()*nr/stagedColumns) * stagedColumns

	s := o.getScratch()
	defer o.scratch.Put(s)
	for column := 0; column < n; column += lines {
		s.b = o.quantizeLines(&p.b, column, min(lines, n-column), s.b)
		p.dropCoarseColumns(n)
		if p.guard != nil && p.guard.skipsIntegers {
			break
		}
		for row := 0; row < m && !stopped(o.stop); row += lines {
			if column == 0 || m > lines {
				s.a = o.quantizeLines(&p.a, row, min(lines, m-row), s.a)
				p.dropCoarseRows()
			}
			p.dst = whole.dst.from(row*whole.dst.rowStride + column)
			if len(whole.bias) > 0 {
				p.bias = whole.bias[column:]
			}
			if p.addTo {
				p.swapMovedRows()
			}
			o.multiplyScaledPanels()
			p.swapMovedRows()
		}
	}
	*p = scaledProduct{} // The call outlives the buffers.
}

func (o *call) multiplyScaledPanels() {
	p := &o.scaled
	if p.a.count == 0 {
		return
	}
	g := grid{height: scaledTaskRows, rowBlocks: ceilDiv(p.a.count, scaledTaskRows)}
	across := max(ceilDiv(p.b.count, scaledTaskColumns), ceilDiv(4*o.threads, g.rowBlocks))
	g.width = ceilDiv(ceilDiv(p.b.count, across), maxTileWidth) * maxTileWidth
	g.colBlocks = ceilDiv(p.b.count, g.width)
	o.grid = g
	o.forBlocks(g.rowBlocks*g.colBlocks, (*call).scaledTask)
}

// scaledTask computes block i of the grid. Consecutive blocks have the same columns.
func (o *call) scaledTask(i int) {
	p, g := &o.scaled, &o.grid
	r0, c0 := i%g.rowBlocks*g.height, i/g.rowBlocks*g.width
	length := ceilDiv(p.a.blocks, ceilDiv(p.a.panelWords(), stretchWords))
	for first := 0; first < p.a.blocks && !stopped(o.stop); first += length {
		s := stretch{first: first, blocks: min(length, p.a.blocks-first), addTo: pick(p.addTo || first > 0, 1, 0)}
		if first+length >= p.a.blocks && len(p.bias) > 0 {
			s.bias = p.bias
		}
		for row := r0; row < min(p.a.count, r0+g.height); row += p.height {
			for column := c0; column < min(p.b.count, c0+g.width); column += p.width {
				o.scaledTile(&s, row, column)
			}
		}
	}
}

func (o *call) scaledTile(s *stretch, row, column int) {
	p := &o.scaled
	switch {
	case p.multiply == nil:
		p.plainTile(s, row, column)
	case row+p.height > p.a.count || column+p.width > p.b.count:
		o.edgeTile(s, row, column)
	case s.bias == nil:
		p.tile(s, row, column, p.dst.from(row*p.dst.rowStride+column), nil)
	default:
		p.tile(s, row, column, p.dst.from(row*p.dst.rowStride+column), &s.bias[column])
	}
}

func (p *scaledProduct) tile(s *stretch, row, column int, dst matrix, bias *float32) {
	middle := column + p.width/2
	a, left, right := p.a.block(row, s.first), p.b.block(column, s.first), p.b.block(middle, s.first)
	p.multiply(s.blocks, &a[row%nr], &left[0], &right[middle%nr], &dst.v[0], dst.rowStride, bias, s.addTo)
}

// edgeTile computes a tile that extends beyond Dst in scratch memory.
func (o *call) edgeTile(s *stretch, row, column int) {
	p := &o.scaled
	rows, columns := min(p.height, p.a.count-row), min(p.width, p.b.count-column)
	own := o.getScratch()
	defer o.scratch.Put(own)
	own.sums = grow(own.sums, (maxTileRows+1)*maxTileWidth)
	clear(own.sums)
	var bias *float32
	if s.bias != nil {
		bias = &own.sums[maxTileRows*maxTileWidth]
		copy(own.sums[maxTileRows*maxTileWidth:], s.bias[column:][:columns])
	}
	inDst := func(r int) []float32 { return p.dst.v[(row+r)*p.dst.rowStride+column:][:columns] }
	for r := range rows * s.addTo {
		copy(own.sums[r*maxTileWidth:], inDst(r))
	}
	p.tile(s, row, column, matrix{v: own.sums, rowStride: maxTileWidth}, bias)
	for r := range rows {
		copy(inDst(r), own.sums[r*maxTileWidth:])
	}
}

// plainTile computes one row of a panel of B's columns in plain Go.
func (p *scaledProduct) plainTile(s *stretch, row, column int) {
	add := pick(p.a.isHalf, addHalves, addRotated)
	dst := p.dst.v[row*p.dst.rowStride+column:][:min(nr, p.b.count-column)]
	for j, sum := range dst {
		if s.addTo == 0 {
			sum = 0
		}
		for i := s.first; i < s.first+s.blocks; i++ {
			sum = add(sum, p.a.block(row, i), row%nr, p.b.block(column, i), j)
		}
		if s.bias != nil {
			sum += s.bias[column+j]
		}
		dst[j] = canon(sum)
	}
}
