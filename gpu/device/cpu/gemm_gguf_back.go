package cpu

import "idlemesh/gpu/kernel"

// maxTileColumns bounds the memory of a weightTile. It is a multiple of every block size.
const maxTileColumns = 2048

// A weightTile holds dequantized weights: some columns of the rows that make up one chain.
type weightTile struct {
	v                  []float32
	row, column, width int
}

// gemmWeightsBack dequantizes each tile of B once, and adds its product with all rows of A to Dst. The matrix
// starts at the given row of B, which need not be aligned to a word.
func (o *call) gemmWeightsBack(firstRow int) {
	c := o.c
	m, n, k := int(c.M), int(c.N), int(c.K)
	a, dst := o.matrix(o.a, kernel.F32, k, c.Params[kernel.GemmLeadA], false), o.matrix(o.dst, kernel.F32, n, 0, false)
	s := o.getScratch()
	defer o.scratch.Put(s)
	s.image = grow(s.image, min(k, blockK)*min(n, maxTileColumns))
	for column := 0; column < n; column += maxTileColumns {
		for row := 0; row < k && !stopped(o.stop); row += blockK {
			rows, width := min(blockK, k-row), min(maxTileColumns, n-column)
			o.tile = weightTile{s.image, firstRow + row, column, width}
			o.forRows(rows, 4*width, (*call).dequantizeRow)
			p := matmul{m: m, n: width, k: rows, alpha: 1, a: a.from(row), dst: dst.from(column),
				b: matrix{v: s.image, rowStride: width, colStride: 1}}
			if row > 0 || c.Flags&kernel.Accumulate != 0 {
				p.beta = 1
			}
			o.multiply(p, 1)
		}
	}
}

func (o *call) dequantizeRow(i int) {
	t, dtype := &o.tile, o.c.B.Type
	o.expand(dtype, t.v[i*t.width:][:t.width], asBytes(o.b)[dtype.Format().Size((t.row+i)*int(o.c.N)+t.column):])
}
