package cpu

import "unsafe"

// This file multiplies a few rows by a column-major B with AVX-512, as a linear layer of PyTorch does when it decodes a
// batch. Such a matmul is bound by reading B, so B is never packed.

const (
	fewRows = 8 // that the microkernel multiplies at once
	// With more rows, packing B costs less than transposing it for each group of fewRows.
	maxFewRows = 3 * fewRows
)

// multiplyFewRows computes a batch of l matmuls, or returns false if they do not suit the microkernel.
func (o *call) multiplyFewRows(l int) bool {
	p := &o.p
	isPlain := p.image == nil && len(p.rowBias) == 0 && len(p.residual) == 0 && p.a.half == nil && p.b.half == nil
	fitsKernel := p.hasContiguousRows() && p.b.rowStride == 1 && p.n%nr == 0 && p.k%nr == 0
	if !o.simd || !o.avx512 || p.m > maxFewRows || !isPlain || !fitsKernel {
		return false
	}
	width := ceilDiv(o.columnsPerTask(p.n, p.k, grain), nr) * nr
	o.grid = grid{colBlocks: ceilDiv(p.n, width), width: width, rowBlocks: 1, height: p.m}
	o.forBlocks(o.grid.colBlocks*l, (*call).fewRowsBlock)
	return true
}

// fewRowsBlock computes the i-th range of columns.
func (o *call) fewRowsBlock(i int) {
	p, _, _, c0, c1 := o.gridBlock(i)
	s := o.getScratch()
	defer o.scratch.Put(s)
	rows, width := ceilDiv(p.m, fewRows)*fewRows, c1-c0
	s.a, s.sums = grow(s.a, rows*p.k), grow(s.sums, rows*width)
	clear(s.sums)
	clear(s.a[p.m/fewRows*fewRows*p.k:]) // The last group is padded with zeros, because subnormal leftovers are slow.
	for r := 0; r < p.m; r += fewRows {
		transposeSIMD(s.a[r*p.k:], fewRows, p.a.v[r*p.a.rowStride:], p.a.rowStride, min(fewRows, p.m-r), p.k)
	}
	// The calls share the prefetching of the next columns, in the order of the addresses, which memory serves fastest.
	aheadStep := ceilDiv(4*nr, rows/fewRows)
	for j := 0; j < width && !stopped(o.stop); j += nr {
		ahead := uintptr(unsafe.Pointer(&p.b.v[0])) + uintptr(4*(c0+j+nr)*p.b.colStride)
		for k0 := 0; k0 < p.k; k0 += blockK {
			steps, b := min(blockK, p.k-k0), &p.b.v[(c0+j)*p.b.colStride+k0]
			for r := 0; r < rows; r += fewRows {
				a := &s.a[r*p.k+k0*fewRows]
				fewRows8x16(steps, a, b, p.b.colStride, &s.sums[r*width+j], width, ahead, aheadStep)
				ahead += uintptr(steps * aheadStep)
			}
		}
	}
	for r := range p.m {
		p.storeSIMD(r, c0, s.sums[r*width:][:width])
	}
}
