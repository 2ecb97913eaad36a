package cpu

import "idlemesh/gpu/kernel"

const (
	chunkRows = kernel.ChunkRows
	// queryStride is the distance between the queries, the scores and the sums of a bundle. The microkernels rely on
	// it. It is not a multiple of a large power of two, so that rows do not compete for cache sets.
	queryStride = chunkRows + kernel.PageRows
)

// A bundle is a group of queries that read the same KV head: some consecutive heads of some consecutive tokens.
type bundle struct {
	token, tokens, head, heads, kvHead int
	dim, chunks                        int
	// The results field holds for each query the largest score of every chunk, then their sums of exponentials, and
	// then their weighted sums of values.
	results []float32
}

func (b *bundle) queries() int { return b.tokens * b.heads }

func (b *bundle) resultsOf(q int) (largest, sums, partials []float32) {
	r := b.results[q*b.chunks*(b.dim+2):]
	return r[:b.chunks], r[b.chunks:][:b.chunks], r[2*b.chunks:][:b.chunks*b.dim]
}

// rowOf returns the row of a bundle's query in A and Dst.
func (o *call) rowOf(b *bundle, q int) int {
	return (b.token+q/b.heads)*int(o.c.N) + b.head + q%b.heads
}

// attentionPacked runs the bundles in parallel. If they are too few to balance the threads, as in decoding, it runs
// their chunks in parallel instead (flash decoding).
func (o *call) attentionPacked() {
	const mostQueries, mostResults = 48, 1 << 22
	m, n, dim, chunks := int(o.c.M), int(o.c.N), int(o.c.K), ceilDiv(int(o.c.Params[kernel.AttentionRows]), chunkRows)
	group, most := n/int(o.c.L), max(1, min(mostQueries, mostResults/(chunks*(dim+2))))
	g := grid{width: min(group, most)}
	for group%g.width != 0 {
		g.width--
	}
	g.height = min(m, most/g.width)
	g.rowBlocks, g.colBlocks = ceilDiv(m, g.height), n/g.width
	o.grid = g
	bundles, queries := g.rowBlocks*g.colBlocks, g.height*g.width
	cost := queries * min(int(o.c.Params[kernel.AttentionRows]), chunkRows) * (2*dim + 10)
	if bundles >= 4*o.threads {
		o.chunkResults = nil
		o.forRows(bundles, chunks*cost, (*call).attendWholeBundle)
		return
	}
	o.chunkResults = o.group.buffer(bundles * queries * chunks * (dim + 2))
	o.forRows(bundles*chunks, cost, func(o *call, i int) {
		chunks, s := ceilDiv(int(o.c.Params[kernel.AttentionRows]), chunkRows), o.getScratch()
		defer o.scratch.Put(s)
		b := o.bundleAt(i/chunks, s)
		o.attendChunk(&b, i%chunks, s)
	})
	o.forRows(bundles, queries*chunks*dim, func(o *call, i int) {
		b := o.bundleAt(i, nil)
		o.mergeChunks(&b)
	})
}

func (o *call) attendWholeBundle(i int) {
	s := o.getScratch()
	defer o.scratch.Put(s)
	b := o.bundleAt(i, s)
	for chunk := range b.chunks {
		o.attendChunk(&b, chunk, s)
	}
	o.mergeChunks(&b)
}

// bundleAt returns the i-th bundle. Unless s is nil, it also writes the scaled queries to s.sums.
func (o *call) bundleAt(i int, s *scratch) bundle {
	g := o.grid
	b := bundle{token: i % g.rowBlocks * g.height, head: i / g.rowBlocks * g.width, heads: g.width, dim: int(o.c.K)}
	b.tokens, b.kvHead = min(g.height, int(o.c.M)-b.token), b.head/int(o.c.N/o.c.L)
	b.chunks = ceilDiv(int(o.c.Params[kernel.AttentionRows]), chunkRows)
	size := g.height * g.width * b.chunks * (b.dim + 2)
	if o.chunkResults != nil {
		b.results = o.chunkResults[i*size:][:size]
	} else {
		s.results = grow(s.results, size)
		b.results = s.results
	}
	if s == nil {
		return b
	}
	s.a, s.sums = grow(s.a, 2*b.queries()*queryStride), grow(s.sums, b.queries()*queryStride)
	scale := o.attentionScale()
	for q := range b.queries() {
		for d, v := range frow(o.a, o.rowOf(&b, q), b.dim) {
			s.sums[q*queryStride+d] = scale * v
		}
	}
	return b
}

// seenOf returns the range of a chunk's rows that a token attends to, counted from the start of the chunk.
func (o *call) seenOf(token, chunk int) (lo, hi int) {
	first, rows := o.visible(token)
	first -= chunk * chunkRows
	return min(max(first, 0), chunkRows), min(max(first+rows, 0), chunkRows)
}

// seenByAny returns the range of a chunk's rows that some token of a bundle attends to.
func (o *call) seenByAny(b *bundle, chunk int) (lo, hi int) {
	lo, _ = o.seenOf(b.token, chunk)
	_, hi = o.seenOf(b.token+b.tokens-1, chunk)
	return lo, hi
}

// attendChunk computes the results of one chunk for the queries of a bundle that see any of it.
func (o *call) attendChunk(b *bundle, chunk int, s *scratch) {
	first, end := o.seenByAny(b, chunk)
	if first >= end || o.attendChunkSIMD(b, chunk, s) {
		return
	}
	s.b = grow(s.b, 2*b.dim*queryStride)
	keys, values := s.b[:b.dim*queryStride], s.b[b.dim*queryStride:]
	for r := first; r < end; r++ {
		o.unpackRow(keys[r:], queryStride, false, b.kvHead, chunk*chunkRows+r)
		o.unpackRow(values[r*b.dim:], 1, true, b.kvHead, chunk*chunkRows+r)
	}
	for q := range b.queries() {
		if lo, hi := o.seenOf(b.token+q/b.heads, chunk); lo < hi {
			largest, sums, partials := b.resultsOf(q)
			e := s.a[lo:hi]
			o.weightedSum(e, s.sums[q*queryStride:][:b.dim], keys[lo:], queryStride)
			o.capScores(e)
			largest[chunk] = maxOrNaN(e)
			sums[chunk] = o.exponentials(e)
			o.weightedSum(partials[chunk*b.dim:][:b.dim], e, values[lo*b.dim:], b.dim)
		}
	}
}

func (o *call) mergeChunks(b *bundle) {
	for q := range b.queries() {
		first, rows := o.visible(b.token + q/b.heads)
		lo, hi := first/chunkRows, ceilDiv(first+rows, chunkRows)
		largest, sums, partials := b.resultsOf(q)
		weights, dst := largest[lo:hi], frow(o.dst, o.rowOf(b, q), b.dim)
		sink := o.sinkWeight(o.rowOf(b, q), weights)
		o.exponentials(weights)
		o.weightedSum(dst, weights, partials[lo*b.dim:], b.dim)
		o.divide(dst, o.dot(weights, sums[lo:hi])+sink)
	}
}
