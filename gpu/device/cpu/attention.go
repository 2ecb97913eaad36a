package cpu

import "idlemesh/gpu/kernel"

// attention groups the queries that read the same KV head into bundles, and runs the bundles in parallel. Each bundle
// first copies the head's KV cache rows into a contiguous buffer, because their large stride would otherwise cause
// CPU cache conflicts.
func (o *call) attention() {
	const mostQueries, mostScores, fewRows, longestHead = 64, 1 << 20, 64, 512
	c := o.c
	m, n, rows, window := int(c.M), int(c.N), int(c.Params[kernel.AttentionRows]), int(c.Params[kernel.AttentionWindow])
	group, most := n/int(c.L), max(1, min(mostQueries, mostScores/rows, m*n/o.threads))
	if rows < fewRows || c.K > longestHead {
		most = 1
	}
	g := grid{width: min(group, most), height: 1}
	for group%g.width != 0 {
		g.width--
	}
	// With a sliding window, each token starts at a different row, so tokens cannot be bundled.
	if window == 0 || window >= rows {
		g.height = min(m, most/g.width)
	}
	g.rowBlocks, g.colBlocks = ceilDiv(m, g.height), n/g.width
	o.grid = g
	o.forRows(g.rowBlocks*g.colBlocks, g.height*g.width*rows*(2*int(c.K)+10), (*call).attendBundle)
}

// visible returns the first KV cache row that a token attends to, and the number of rows.
func (o *call) visible(token int) (first, rows int) {
	rows = int(o.c.Params[kernel.AttentionRows])
	if o.c.Flags&kernel.Causal != 0 {
		rows = int(o.c.Params[kernel.AttentionPosition]) + token + 1
	}
	if window := int(o.c.Params[kernel.AttentionWindow]); window > 0 && rows > window {
		return rows - window, window
	}
	return 0, rows
}

// cached returns the keys in the KV cache, starting at the given row. If the boolean argument is true, it returns the
// values instead.
func (o *call) cached(values bool, row int) []float32 {
	from := o.b
	if o.c.Op == kernel.AttentionPaged {
		page := int(min(o.d[row/kernel.PageRows], o.c.Params[kernel.AttentionPages]-1))
		row = (2*page+pick(values, 1, 0))*kernel.PageRows + row%kernel.PageRows
	} else if values {
		from = o.d
	}
	return floats(from)[row*int(o.c.L)*int(o.c.K):]
}

func (o *call) attendBundle(i int) {
	const keysAtOnce = 64
	g, heads, dim, scale := o.grid, int(o.c.N), int(o.c.K), o.attentionScale()
	token, head := i%g.rowBlocks*g.height, i/g.rowBlocks*g.width
	tokens := min(g.height, int(o.c.M)-token)
	first, rows := o.visible(token + tokens - 1)
	queries := tokens * g.width
	s := o.getScratch()
	defer o.scratch.Put(s)
	// Round the row count up, so that the buffer need not be reallocated when the next token adds a row.
	s.a, s.sums = grow(s.a, queries*(rows|255)), grow(s.sums, queries+dim)
	// This helper invokes the callback for every query that attends to at least one of the n KV cache rows that start
	// at the given row. It passes the query's row in A and the query's scores for those cache rows.
	each := func(from, n int, do func(q, row int, e []float32)) {
		for t := range tokens {
			_, seen := o.visible(token + t)
			for h, q := 0, t*g.width; h < g.width && from < seen; h, q = h+1, q+1 {
				do(q, (token+t)*heads+head+h, s.a[q*rows:][from:min(from+n, seen)])
			}
		}
	}
	gather := func(values bool, from, n int) ([]float32, int) {
		at, width := head/(heads/int(o.c.L))*dim, int(o.c.L)*dim
		if o.c.Op == kernel.Attention && (queries == 1 || width == dim) {
			return o.cached(values, first+from)[at:], width
		}
		n = min(n, rows-from)
		s.b = grow(s.b, n*dim)
		for r := range n {
			copy(s.b[r*dim:], o.cached(values, first+from+r)[at:][:dim])
		}
		return s.b, dim
	}
	for from := 0; from < rows; from += keysAtOnce {
		keys, stride := gather(false, from, keysAtOnce)
		each(from, keysAtOnce, func(_, row int, e []float32) { o.scores(e, frow(o.a, row, dim), keys, stride, scale) })
	}
	each(0, rows, func(q, row int, e []float32) {
		o.capScores(e)
		sink := o.sinkWeight(row, e)
		s.sums[q] = o.exponentials(e) + sink
		clear(frow(o.dst, row, dim))
	})
	for from := 0; from < rows; from += blockK {
		values, stride := gather(true, from, blockK)
		each(from, blockK, func(_, row int, e []float32) {
			dst, part := frow(o.dst, row, dim), s.sums[queries:]
			o.weightedSum(part, e, values, stride)
			o.add(dst, dst, part)
		})
	}
	each(0, rows, func(q, row int, _ []float32) { o.divide(frow(o.dst, row, dim), s.sums[q]) })
}

// sinkWeight returns what the sink of a row of A adds to the softmax denominator of the scores. Without sinks it is
// zero.
func (o *call) sinkWeight(row int, scores []float32) float32 {
	if o.c.Params[kernel.AttentionSinkIndex] == 0 {
		return 0
	}
	sink := floats(o.a)[int(o.c.Params[kernel.AttentionSinkIndex])+row%int(o.c.N)]
	if largest := o.maxOrNaN(scores); sink != largest {
		return exp(sink - largest)
	}
	return 1
}

func (o *call) capScores(e []float32) {
	limit := o.param(kernel.AttentionSoftCap)
	if o.c.Params[kernel.AttentionSoftCap] != 0 {
		for t, v := range e {
			e[t] = limit * tanh(v/limit)
		}
	}
}
