package cpu

import (
	"unsafe"

	"idlemesh/gpu/kernel"
)

// The band kernels multiply a few rows of A by F16 or BF16 weights, for batched decoding. A band is a block of A that
// is small enough to stay in the L1 cache while it is multiplied by many weight columns. Each row is summed in the
// same order as in a single-row GEMV, so batching does not change the results.
const (
	bandRows, bandColumns = 8, 16
	bandWords             = 768 // words per row in a band
)

// aligned returns v starting at its first 64-byte boundary, which drops up to 15 words.
func aligned(v []float32) []float32 { return v[-uintptr(unsafe.Pointer(&v[0]))%64/4:] }

func (o *call) multiplyBands() {
	p := &o.p
	down := ceilDiv(p.k, bandWords) * bandRows * bandWords
	p.a = matrix{v: aligned(o.group.buffer(ceilDiv(p.m, bandRows)*down + 15)), rowStride: down}
	o.forRows(p.m+p.m%2, 4*p.k, (*call).packBandRow)
	o.grid.width = min(o.grid.width, 16*bandColumns)
	o.forBlocks(ceilDiv(p.n, o.grid.width), (*call).weightBands)
}

// packBandRow copies row r of A into its bands. The kernels process rows in pairs, so an odd row count is padded by
// repeating the last row.
func (o *call) packBandRow(r int) {
	p := &o.p
	a := row(o.a, min(r, p.m-1), p.k)
	for i := range ceilDiv(p.k, bandWords) {
		copy(bitsOf(p.a.v)[r/bandRows*p.a.rowStride+(i*bandRows+r%bandRows)*bandWords:][:bandWords], a[i*bandWords:])
	}
}

// weightBands computes the i-th range of output columns with the band kernels.
func (o *call) weightBands(i int) {
	const words = 32 * bandRows * bandColumns
	p, f, band := &o.p, o.c.B.Type.Format(), bandWideF16
	if o.c.B.Type == kernel.BF16 {
		band = bandWideBF16
	}
	lo, stride := i*o.grid.width, f.Size(p.k)
	n := min(o.grid.width, p.n-lo)
	s := o.getScratch()
	defer o.scratch.Put(s)
	s.a, s.sums = grow(s.a, words+15), grow(s.sums, p.m*n)
	lanes, piece := aligned(s.a)[:words], f.Size(bandWords)
	for j := 0; j < n; j += bandColumns {
		for r := 0; r < p.m; r += bandRows {
			rows, columns, a := min(bandRows, p.m-r), min(bandColumns, n-j), bitsOf(p.a.v)[r/bandRows*p.a.rowStride:]
			clear(lanes)
			for x := 0; x*bandWords < p.k; x++ {
				band(rows, columns, min(bandWords, p.k-x*bandWords), &a[x*bandRows*bandWords],
					&asBytes(o.b)[(lo+j)*stride+x*piece], stride, &lanes[0])
			}
			for x := range rows {
				foldBand(columns, &lanes[32*x], &s.sums[(r+x)*n+j])
			}
		}
	}
	for r := range p.m {
		p.storeSIMD(r, lo, s.sums[r*n:][:n])
	}
}
