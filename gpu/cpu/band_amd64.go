package cpu

import (
	"unsafe"

	"idlemesh/gpu/kernel"
)

// A band is a piece of several rows of A that stays in the first cache while some columns of weights
// of 16 bits pass. It makes the sums of single rows, for a model that writes several texts at once.
const (
	bandRows, bandColumns = 8, 16
	bandWords             = 768 // of one row
)

// aligned returns v from its first line of the cache on, which is up to 15 words less.
func aligned(v []float32) []float32 { return v[-uintptr(unsafe.Pointer(&v[0]))%64/4:] }

func (o *call) multiplyBands() {
	p := &o.p
	down := pieces(p.k, bandWords) * bandRows * bandWords
	p.a = matrix{v: aligned(o.volley.room(pieces(p.m, bandRows)*down + 15)), down: down}
	o.rows(p.m+p.m%2, 4*p.k, (*call).cutRow)
	o.grid.broad = min(o.grid.broad, 16*bandColumns)
	o.blocks(pieces(p.n, o.grid.broad), (*call).weightBands)
}

// cutRow deals a row of A out to its bands. The last also stands in for one that would make their number even.
func (o *call) cutRow(r int) {
	p := &o.p
	a := row(o.a, min(r, p.m-1), p.k)
	for i := range pieces(p.k, bandWords) {
		copy(bitsOf(p.a.v)[r/bandRows*p.a.down+(i*bandRows+r%bandRows)*bandWords:][:bandWords], a[i*bandWords:])
	}
}

// weightBands computes some columns.
func (o *call) weightBands(i int) {
	const words = 32 * bandRows * bandColumns
	p, f, band := &o.p, o.c.B.Type.Format(), bandWideF16
	if o.c.B.Type == kernel.BF16 {
		band = bandWideBF16
	}
	lo, stride := i*o.grid.broad, f.Size(p.k)
	n := min(o.grid.broad, p.n-lo)
	s := o.borrow()
	defer o.scratch.Put(s)
	s.a, s.sums = room(s.a, words+15), room(s.sums, p.m*n)
	lanes, piece := aligned(s.a)[:words], f.Size(bandWords)
	for j := 0; j < n; j += bandColumns {
		for r := 0; r < p.m; r += bandRows {
			rows, columns, a := min(bandRows, p.m-r), min(bandColumns, n-j), bitsOf(p.a.v)[r/bandRows*p.a.down:]
			clear(lanes)
			for x := 0; x*bandWords < p.k; x++ {
				band(rows, columns, min(bandWords, p.k-x*bandWords), &a[x*bandRows*bandWords], &bytes(o.b)[(lo+j)*stride+x*piece], stride, &lanes[0])
			}
			for x := range rows {
				foldBand(columns, &lanes[32*x], &s.sums[(r+x)*n+j])
			}
		}
	}
	for r := range p.m {
		p.keep(r, lo, s.sums[r*n:][:n])
	}
}
