package cpu

import "idlemesh/gpu/kernel"

const (
	pageRows   = kernel.PageRows
	chunkPages = chunkRows / pageRows
	// pagesAhead is the most pages that a microkernel prefetches beyond those that it reads.
	pagesAhead = 8
	// keyPages is the number of Q8_0 pages whose keys are expanded at once, so that they stay in the L1 cache.
	keyPages = 4
)

// A pageKernel multiplies rows of a by tiles that have k rows of 16 elements, and start at the given byte offsets from
// b. The rows of a and of out are queryStride apart.
type pageKernel func(pages, k int, a *float32, b *byte, offsets *int, out *float32)

// These tables hold the microkernels for 1 to 6 queries, on float16 tiles and on expanded ones.
var (
	scoreKernels = [2][6]pageKernel{
		{pageScoresF16x1, pageScoresF16x2, pageScoresF16x3, pageScoresF16x4, pageScoresF16x5, pageScoresF16x6},
		{pageScoresF32x1, pageScoresF32x2, pageScoresF32x3, pageScoresF32x4, pageScoresF32x5, pageScoresF32x6},
	}
	valueKernels = [2][6]pageKernel{
		{pageValuesF16x1, pageValuesF16x2, pageValuesF16x3, pageValuesF16x4, pageValuesF16x5, pageValuesF16x6},
		{pageValuesF32x1, pageValuesF32x2, pageValuesF32x3, pageValuesF32x4, pageValuesF32x5, pageValuesF32x6},
	}
)

// pageTiles locates one tile in each page of a chunk.
type pageTiles struct {
	kernels *[6]pageKernel
	data    []byte
	offsets []int
	rowSize int // bytes
}

// multiply runs the microkernels for some queries on k rows of n pages, from the given row of the chunk on.
func (t *pageTiles) multiply(queries int, a, out []float32, row, n, k int) {
	for q, rows := 0, 0; q < queries; q += rows {
		rows = ceilDiv(queries-q, ceilDiv(queries-q, len(t.kernels)))
		t.kernels[rows-1](n, k, &a[q*queryStride], &t.data[row%pageRows*t.rowSize], &t.offsets[row/pageRows],
			&out[q*queryStride])
	}
}

// accumulate continues the sums of some queries with the values in the rows from lo to hi.
func (t *pageTiles) accumulate(queries int, e, sums []float32, lo, hi int) {
	for lo < hi {
		n, k := (hi-lo)/pageRows, pageRows
		if n == 0 || lo%pageRows != 0 {
			n, k = 1, min(hi-lo, pageRows-lo%pageRows)
		}
		t.multiply(queries, e[lo:], sums, lo, n, k)
		lo += n * k
	}
}

func (o *call) attendChunkSIMD(b *bundle, chunk int, s *scratch) bool {
	if !o.simd {
		return false
	}
	first, end := o.seenByAny(b, chunk)
	from, to := first/pageRows, ceilDiv(end, pageRows)
	offsets, last := s.offsets[:], int(o.c.Params[kernel.AttentionRows]-1)/pageRows
	for i := from; i < to+pagesAhead; i++ {
		offsets[i] = o.blockOffset(false, b.kvHead, min(chunk*chunkPages+i, last))
	}
	o.chunkScores(b, from, to, s)
	e, partial := s.a[:b.queries()*queryStride], s.a[b.queries()*queryStride:]
	for q := range b.queries() {
		if lo, hi := o.seenOf(b.token+q/b.heads, chunk); lo < hi {
			largest, sums, _ := b.resultsOf(q)
			scores := e[q*queryStride:][lo:hi]
			o.capScores(scores)
			largest[chunk], sums[chunk] = o.exponentialsAndMaximum(scores)
		}
		clear(partial[q*queryStride:][:b.dim])
	}
	for d := 0; d < b.dim; d += pageRows {
		t := o.valueTiles(b.dim, d, from, to, s)
		o.chunkValues(b, chunk, &t, e, partial[d:])
	}
	for q := range b.queries() {
		_, _, partials := b.resultsOf(q)
		copy(partials[chunk*b.dim:][:b.dim], partial[q*queryStride:])
	}
	return true
}

// chunkScores writes to s.a the scores of all rows of some pages, including rows that a query does not see.
func (o *call) chunkScores(b *bundle, from, to int, s *scratch) {
	if o.c.B.Type == kernel.F16 {
		t := pageTiles{kernels: &scoreKernels[0], data: asBytes(o.b), offsets: s.offsets[:]}
		t.multiply(b.queries(), s.sums, s.a[from*pageRows:], from*pageRows, to-from, b.dim)
		return
	}
	s.b = grow(s.b, max(keyPages*b.dim, chunkRows)*pageRows)
	t := pageTiles{kernels: &scoreKernels[1], data: asBytes(bitsOf(s.b)), offsets: s.expanded[:]}
	for i := range keyPages {
		s.expanded[i] = 4 * i * pageRows * b.dim
	}
	for ; from < to; from += keyPages {
		n := min(keyPages, to-from)
		expandKeys(n, b.dim, &asBytes(o.b)[0], &s.offsets[from], &s.b[0])
		t.multiply(b.queries(), s.sums, s.a[from*pageRows:], 0, n, b.dim)
	}
}

// valueTiles returns the tiles with elements d to d+15 of the values in some pages.
func (o *call) valueTiles(dim, d, from, to int, s *scratch) pageTiles {
	values := asBytes(o.b)[int(o.c.L)*kernel.PackedBlock(o.c.B.Type, dim):]
	if o.c.B.Type == kernel.F16 {
		return pageTiles{&valueKernels[0], values[2*packedIndex(true, 0, d):], s.offsets[:], 2 * pageRows}
	}
	for i := from; i < to; i++ {
		s.expanded[i] = 4 * i * pageRows * pageRows
	}
	expandValues(to-from, &values[packedIndex(true, 0, d)], &values[scaleOffset(dim, 0, d)], &s.offsets[from],
		&s.b[from*pageRows*pageRows])
	return pageTiles{&valueKernels[1], asBytes(bitsOf(s.b)), s.expanded[:], 4 * pageRows}
}

// chunkValues adds up the values that each query sees, in the order of their rows. A row that a query does not see may
// hold NaN, so a weight of zero would not exclude it. The tokens therefore share only the rows that all of them see.
func (o *call) chunkValues(b *bundle, chunk int, t *pageTiles, e, sums []float32) {
	first, end := o.seenByAny(b, chunk)
	sharedLo, _ := o.seenOf(b.token+b.tokens-1, chunk)
	_, sharedHi := o.seenOf(b.token, chunk)
	if sharedLo >= sharedHi {
		sharedLo, sharedHi = first, first
	}
	eachToken := func(from, to int) {
		for i := 0; i < b.tokens && from < to; i++ {
			lo, hi := o.seenOf(b.token+i, chunk)
			at := i * b.heads * queryStride
			t.accumulate(b.heads, e[at:], sums[at:], max(lo, from), min(hi, to))
		}
	}
	eachToken(first, sharedLo)
	t.accumulate(b.queries(), e, sums, sharedLo, sharedHi)
	eachToken(sharedHi, end)
}
