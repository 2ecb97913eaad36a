package cpu

import (
	"math"

	"idlemesh/gpu/kernel"
)

// GemmRotated quantizes both operands into panels, and then multiplies the panels tile by tile.

const (
	// maxRotatedBytes bounds the panels of one operand. A larger operand is multiplied in several passes.
	maxRotatedBytes = 32 << 20
	// A task's panels of B have about rotatedTaskBytes, so that they stay in the L2 cache for all its rows.
	rotatedTaskBytes = 256 << 10
	rotatedTaskRows  = 4 * nr
	// A microkernel computes a tile of at most these sizes.
	maxTileRows, maxTileWidth = 8, 2 * nr
)

// A rotatedKernel computes one tile of Dst from some blocks of a panel of A, starting at one of its rows, and from
// adjacent panels of B. The tile's rows are stride elements apart, and bias may be nil.
type rotatedKernel func(blocks int, a, b *uint32, dst *float32, stride int, bias *float32, addTo int)

// A rotatedProduct is one pass of a GemmRotated command.
type rotatedProduct struct {
	a, b       rotatedOperand
	quantizing *rotatedOperand
	dst        matrix
	bias       []float32
	addTo      int // 1 if the sums start from Dst

	multiply      rotatedKernel // nil for plain Go
	height, width int           // of its tile
}

func (o *call) gemmRotated() {
	c, p := o.c, &o.rotated
	m, n, k := int(c.M), int(c.N), int(c.K)
	p.a = newRotatedOperand(o.a, kernel.F32, m, k, c.Params[kernel.GemmLeadA], c.Flags&kernel.TransA == 0)
	p.b = newRotatedOperand(o.b, c.B.Type, n, k, c.Params[kernel.GemmLeadB], c.Flags&kernel.TransB != 0)
	p.b.limitsPairs = true
	p.addTo = pick(c.Flags&kernel.AddTo != 0, 1, 0)
	p.multiply, p.height, p.width = o.rotatedKernelSIMD()
	if p.multiply == nil {
		p.height, p.width = 1, nr
	}
	dst := o.matrix(o.dst, kernel.F32, n, c.Params[kernel.GemmLeadDst], false)
	lines := max(1, maxRotatedBytes/p.a.panelBytes()*nr/stagedColumns) * stagedColumns

	s := o.getScratch()
	defer o.scratch.Put(s)
	for column := 0; column < n; column += lines {
		s.b = o.quantizeLines(&p.b, column, min(lines, n-column), s.b)
		for row := 0; row < m && !stopped(o.stop); row += lines {
			if column == 0 || m > lines {
				s.a = o.quantizeLines(&p.a, row, min(lines, m-row), s.a)
			}
			p.dst, p.bias = dst.from(row*dst.rowStride+column), nil
			if o.d != nil {
				p.bias = floats(o.d)[column:]
			}
			o.multiplyRotated()
		}
	}
	*p = rotatedProduct{} // The call outlives the buffers.
}

func (o *call) multiplyRotated() {
	p := &o.rotated
	most := max(1, rotatedTaskBytes/p.b.panelBytes()*nr/maxTileWidth) * maxTileWidth
	g := grid{height: rotatedTaskRows, rowBlocks: ceilDiv(p.a.count, rotatedTaskRows)}
	across := max(ceilDiv(p.b.count, most), ceilDiv(2*o.threads, g.rowBlocks))
	g.width = ceilDiv(ceilDiv(p.b.count, across), maxTileWidth) * maxTileWidth
	g.colBlocks = ceilDiv(p.b.count, g.width)
	o.grid = g
	o.forBlocks(g.rowBlocks*g.colBlocks, (*call).rotatedTask)
}

// rotatedTask computes block i of the grid. Consecutive blocks have the same columns.
func (o *call) rotatedTask(i int) {
	p, g := &o.rotated, &o.grid
	r0, c0 := i%g.rowBlocks*g.height, i/g.rowBlocks*g.width
	for row := r0; row < min(p.a.count, r0+g.height) && !stopped(o.stop); row += p.height {
		for column := c0; column < min(p.b.count, c0+g.width); column += p.width {
			switch {
			case p.multiply == nil:
				p.plainTile(row, column)
			case row+p.height > p.a.count || column+p.width > p.b.count:
				o.edgeTile(row, column)
			case p.bias == nil:
				p.tile(row, column, p.dst.from(row*p.dst.rowStride+column), nil)
			default:
				p.tile(row, column, p.dst.from(row*p.dst.rowStride+column), &p.bias[column])
			}
		}
	}
}

func (p *rotatedProduct) tile(row, column int, dst matrix, bias *float32) {
	a, b := &p.a.panel(row)[0].ints[0][row%nr], &p.b.panel(column)[0].ints[0][0]
	p.multiply(p.a.blocks, a, b, &dst.v[0], dst.rowStride, bias, p.addTo)
}

// edgeTile computes a tile that extends beyond Dst in scratch memory.
func (o *call) edgeTile(row, column int) {
	p := &o.rotated
	rows, columns := min(p.height, p.a.count-row), min(p.width, p.b.count-column)
	s := o.getScratch()
	defer o.scratch.Put(s)
	s.sums = grow(s.sums, (maxTileRows+1)*maxTileWidth)
	clear(s.sums)
	var bias *float32
	if p.bias != nil {
		bias = &s.sums[maxTileRows*maxTileWidth]
		copy(s.sums[maxTileRows*maxTileWidth:], p.bias[column:][:columns])
	}
	inDst := func(r int) []float32 { return p.dst.v[(row+r)*p.dst.rowStride+column:][:columns] }
	for r := range rows * p.addTo {
		copy(s.sums[r*maxTileWidth:], inDst(r))
	}
	p.tile(row, column, matrix{v: s.sums, rowStride: maxTileWidth}, bias)
	for r := range rows {
		copy(inDst(r), s.sums[r*maxTileWidth:])
	}
}

// plainTile computes one row of a panel of B's columns in plain Go.
func (p *rotatedProduct) plainTile(row, column int) {
	a, b, i := p.a.panel(row), p.b.panel(column), row%nr
	dst := p.dst.v[row*p.dst.rowStride+column:][:min(nr, p.b.count-column)]
	for j, sum := range dst {
		if p.addTo == 0 {
			sum = 0
		}
		for block := range a {
			var d int32
			for word := range a[block].ints {
				x, y := a[block].ints[word][i]^byteSigns, b[block].ints[word][j]
				for shift := 0; shift < 32; shift += 8 {
					d += int32(int8(x>>shift)) * int32(int8(y>>shift))
				}
			}
			sum = fma(float32(float32(d)*a[block].scales[i]), b[block].scales[j], sum)
		}
		if p.bias != nil {
			sum += p.bias[column+j]
		}
		dst[j] = canon(sum)
	}
}

// A microkernel adds its integer sum to the bits of sumBias, which are then those of sumBias plus the sum. That spares
// it a conversion: one fma with a scale and with -sumBias times that scale gives the rounded product of sum and scale.
const sumBias float32 = 0x1.8p23

// offsetOf returns a panelBlock's offset for a line with the given scale and sum of integers.
func offsetOf(isB bool, scale float32, sum int32) uint32 {
	if isB {
		return math.Float32bits(sumBias) - uint32(128*sum)
	}
	return math.Float32bits(-sumBias * scale)
}
