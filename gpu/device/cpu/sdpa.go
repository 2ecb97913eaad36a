package cpu

import (
	"math"

	"idlemesh/gpu/kernel"
)

// sdpaBudget limits the words that the tiles in progress take together, unless there is only one.
const sdpaBudget = 16 << 20

// An sdpaWorker computes one tile at a time on one thread, so that the tile's scores stay in that core's cache.
type sdpaWorker struct {
	call
	own commandGroup

	workers            int
	nextQuery, nextKey int // like query and key, for the tile that this worker will probably take next

	number         uint64
	tile           kernel.SDPATile
	tokens, rows   int
	query, key     int // positions of the tile's first query and key
	weights, grads []float32
	factors        []float32 // of one row's dropout
	gradKV         []float32 // the tile's terms of the keys' gradient, and then those of the values'
}

// sdpaLayout returns the elements of all queries and of all keys.
func sdpaLayout(c *kernel.Command) (queries, keys int) {
	ofHead := int(c.Params[kernel.SDPASequences]) * int(c.K)
	return ofHead * int(c.M) * int(c.N), ofHead * int(c.Params[kernel.SDPARows]) * int(c.L)
}

// scorePitch returns the distance between rows of scores. An odd number of cache lines spreads them over all sets.
func scorePitch(rows int) int { return (ceilDiv(rows, lanes) | 1) * lanes }

// sdpaWorkers returns a worker for each thread that can have memory for a tile.
func (o *call) sdpaWorkers() []sdpaWorker {
	rows := int(o.c.Params[kernel.SDPARows])
	scores := min(int(o.c.M), kernel.SDPABlock) * scorePitch(rows)
	var grads, gradKV int
	if o.c.Op == kernel.SDPABack {
		grads, gradKV = scores, 2*scorePitch(rows)*int(o.c.K)
	}
	each := scores + grads + gradKV + scorePitch(rows)
	workers := make([]sdpaWorker, max(1, min(o.threads, sdpaBudget/each)))
	memory := o.group.buffer(len(workers) * each)
	take := func(n int) (part []float32) {
		part, memory = memory[:n], memory[n:]
		return part
	}
	for i := range workers {
		w := &workers[i]
		w.call = call{
			c: o.c, dst: o.dst, a: o.a, b: o.b, d: o.d, stop: o.stop, features: o.features, threads: 1,
			scratch: o.scratch, group: &w.own,
		}
		w.workers = len(workers)
		w.weights, w.grads, w.gradKV, w.factors = take(scores), take(grads), take(gradKV), take(scorePitch(rows))
	}
	return workers
}

func (o *call) sdpa() {
	workers := o.sdpaWorkers()
	tiles := int(o.c.Params[kernel.SDPATiles])
	o.nextColumn.Store(0)
	o.forBlocks(len(workers), func(o *call, i int) {
		for !stopped(o.stop) {
			next := int(o.nextColumn.Add(1) - 1)
			if next >= tiles {
				return
			}
			workers[i].forward(next)
		}
	})
}

// sdpaBack gives each worker a tile, and then adds their terms of the keys' and values' gradients in order.
func (o *call) sdpaBack() {
	workers := o.sdpaWorkers()
	tiles := int(o.c.Params[kernel.SDPATiles])
	for first := 0; first < tiles && !stopped(o.stop); first += len(workers) {
		busy := workers[:min(len(workers), tiles-first)]
		o.forBlocks(len(busy), func(_ *call, i int) { busy[i].backward(first + i) })
		rows := 0
		for i := range busy {
			rows = max(rows, busy[i].rows)
		}
		o.forSpans(rows, min(grain, 4*len(busy)*int(o.c.K)), func(_ *call, lo, hi int) {
			for i := range busy {
				busy[i].addGradKV(lo, min(hi, busy[i].rows))
			}
		})
	}
}

// begin selects the command's i-th tile, and computes its scaled scores.
func (w *sdpaWorker) begin(i int) {
	c := w.c
	w.number = uint64(c.Params[kernel.SDPAFirstTile]) + uint64(i)
	w.tile = c.SDPATile(w.number)
	w.tokens, w.rows = int(w.tile.Tokens), int(w.tile.Rows)
	w.query, w.key = tileStart(c, w.tile)
	w.nextQuery, w.nextKey = tileStart(c, c.SDPATile(w.number+uint64(w.workers)))
	w.scoresOf(w.weights, w.byToken(w.a), w.keys(), w.param(kernel.SDPAScale))
}

// tileStart returns the positions of a tile's first query and key.
func tileStart(c *kernel.Command, t kernel.SDPATile) (query, key int) {
	sequence, head := int(t.Sequence), int(t.Head)
	query = ((sequence*int(c.M)+int(t.FirstToken))*int(c.N) + head) * int(c.K)
	key = (sequence*int(c.Params[kernel.SDPARows])*int(c.L) + head/int(c.N/c.L)) * int(c.K)
	return query, key
}

// prefetchNext asks for row i of each input of the worker's next tile. The rows of one head are too short and too far
// apart for the hardware's prefetcher, and the memory is idle during the softmax.
func (w *sdpaWorker) prefetchNext(i int) {
	dim := int(w.c.K)
	prefetch := func(operand []uint32, at int) {
		if at < len(operand) {
			prefetchRow(dim, &floats(operand)[at])
		}
	}
	_, keys := sdpaLayout(w.c)
	query, key := w.nextQuery+i*int(w.c.N)*dim, w.nextKey+i*int(w.c.L)*dim
	prefetch(w.a, query)
	prefetch(w.d, query)
	prefetch(w.b, key)
	prefetch(w.b, keys+key)
}

// byToken returns the tile's part of an operand with the layout of the queries.
func (w *sdpaWorker) byToken(operand []uint32) matrix {
	return rowMajor(floats(operand)[w.query:], int(w.c.N)*int(w.c.K))
}

func (w *sdpaWorker) keys() matrix { return rowMajor(floats(w.b)[w.key:], int(w.c.L)*int(w.c.K)) }

func (w *sdpaWorker) values() matrix {
	_, keys := sdpaLayout(w.c)
	return w.keys().from(keys)
}

func (w *sdpaWorker) scoreMatrix(scores []float32) matrix {
	return rowMajor(scores, scorePitch(w.rows))
}

func (w *sdpaWorker) scoreRow(scores []float32, token int) []float32 {
	return scores[token*scorePitch(w.rows):][:w.rows]
}

func (w *sdpaWorker) scoresOf(dst []float32, tokens, rows matrix, scale float32) {
	dim := int(w.c.K)
	if w.c.Flags&kernel.HalfScores == 0 {
		w.multiply(matmul{
			m: w.tokens, n: w.rows, k: dim, a: tokens, b: rows.transposed(), dst: w.scoreMatrix(dst), alpha: scale,
		}, 1)
		return
	}
	w.multiplyScaled(kernel.GemmHalf, w.tokens, w.rows, scaledProduct{
		a:   newScaledOperand(bitsOf(tokens.v), kernel.F32, w.tokens, dim, uint32(tokens.rowStride), true),
		b:   newScaledOperand(bitsOf(rows.v), kernel.F32, w.rows, dim, uint32(rows.rowStride), true),
		dst: w.scoreMatrix(dst),
	})
	for token := 0; token < w.tokens && scale != 1; token++ {
		row := w.scoreRow(dst, token)
		w.combineWith(kernel.Times, row, row, scale)
	}
}

// sumOverRows writes the product of scores and of keys or values to the tile's part of Dst.
func (w *sdpaWorker) sumOverRows(scores []float32, rows matrix) {
	w.multiply(matmul{
		m: w.tokens, n: int(w.c.K), k: w.rows, a: w.scoreMatrix(scores), b: rows, dst: w.byToken(w.dst), alpha: 1,
	}, 1)
}

func (w *sdpaWorker) sumOverTokens(dst, scores []float32, tokens matrix) {
	dim := int(w.c.K)
	w.multiply(matmul{
		m: w.rows, n: dim, k: w.tokens, a: w.scoreMatrix(scores).transposed(), b: tokens, dst: rowMajor(dst, dim), alpha: 1,
	}, 1)
}

func (w *sdpaWorker) forward(i int) {
	w.begin(i)
	for token := range w.tokens {
		w.prefetchNext(token)
		p := w.maskedSoftmax(token)
		if factors := w.dropout(token); factors != nil {
			w.mul(p, p, factors)
		}
	}
	w.sumOverRows(w.weights, w.values())
}

func (w *sdpaWorker) backward(i int) {
	w.begin(i)
	gradOut := w.byToken(w.d)
	w.scoresOf(w.grads, gradOut, w.values(), 1)
	for token := range w.tokens {
		w.prefetchNext(token)
		p, grad := w.maskedSoftmax(token), w.scoreRow(w.grads, token)
		factors := w.dropout(token)
		if factors != nil {
			w.mul(grad, grad, factors)
		}
		projection, scale := w.dot(p, grad), w.param(kernel.SDPAScale)
		if !w.softmaxGradientSIMD(grad, p, projection, scale) {
			w.combineWith(kernel.Minus, grad, grad, projection)
			w.scale(grad, grad, p, scale)
		}
		if factors != nil {
			w.mul(p, p, factors)
		}
	}
	w.sumOverRows(w.grads, w.keys())
	w.sumOverTokens(w.gradKV, w.grads, w.byToken(w.a))
	w.sumOverTokens(w.gradKV[w.rows*int(w.c.K):], w.weights, gradOut)
}

// addGradKV adds the tile's terms for the keys from lo to hi and their values to Dst. Several threads may call it for
// different keys.
func (w *sdpaWorker) addGradKV(lo, hi int) {
	if lo >= hi {
		return
	}
	dim, stride := int(w.c.K), int(w.c.L)*int(w.c.K)
	queries, keys := sdpaLayout(w.c)
	for part := range 2 {
		sums := rowMajor(floats(w.dst)[queries+part*keys+w.key+lo*stride:], stride)
		terms := w.gradKV[(part*w.rows+lo)*dim:][:(hi-lo)*dim]
		if w.addRowsSIMD(sums, terms, dim) {
			continue
		}
		for row := range hi - lo {
			sum := sums.v[row*stride:][:dim]
			w.add(sum, sum, terms[row*dim:][:dim])
		}
	}
}

// maskedSoftmax turns a token's scores into weights, and returns them.
func (w *sdpaWorker) maskedSoftmax(token int) []float32 {
	minusInf := float32(math.Inf(-1))
	p := w.scoreRow(w.weights, token)
	position := int(w.tile.FirstToken) + token
	if w.c.Flags&kernel.Masked != 0 {
		w.add(p, p, w.maskRow(position))
	}
	live := p
	if w.c.Flags&kernel.Causal != 0 && position < len(p) {
		live = p[:min(len(p), (position/lanes+1)*lanes)] // Later weights are zero, and would change no lane's sum.
		setAll(live[position+1:], minusInf)
		clear(p[len(live):])
	}
	if w.softmaxSIMD(live, live) {
		return p
	}
	switch largest := w.maxOrNaN(live); {
	case largest == minusInf:
		clear(p)
	case largest-largest != 0:
		setAll(p, float32(math.NaN()))
	default:
		w.divide(live, w.exponentials(live))
	}
	return p
}

func (w *sdpaWorker) maskRow(position int) []float32 {
	sequences, heads, tokens := w.c.SDPAMaskShape()
	row := (min(w.tile.Sequence, sequences-1)*heads+min(w.tile.Head, heads-1))*tokens + min(uint64(position), tokens-1)
	_, keys := sdpaLayout(w.c)
	return floats(w.b)[2*keys+int(row)*int(w.c.Params[kernel.SDPARows]):][:w.rows]
}

// dropout returns the factors of a token's weights, or nil if nothing is dropped.
func (w *sdpaWorker) dropout(token int) []float32 {
	p := &w.c.Params
	if p[kernel.SDPADropout] == 0 {
		return nil
	}
	const perCounter = 4
	seed := [2]uint32{p[kernel.RNGSeed], p[kernel.RNGSeedHigh]}
	counter := uint64(p[kernel.RNGCounter]) | uint64(p[kernel.RNGCounterHigh])<<32
	counter += (w.number*kernel.SDPABlock + uint64(token)) * uint64(ceilDiv(int(p[kernel.SDPARows]), perCounter))
	f := w.factors[:ceilDiv(w.rows, lanes)*lanes]
	for i := w.uniformSIMD(f, counter, seed); i < len(f); i += perCounter {
		own := counter + uint64(i/perCounter)
		for j, word := range philox([4]uint32{uint32(own), uint32(own >> 32)}, seed) {
			f[i+j] = uniformOf(word)
		}
	}
	keep := 1 - w.param(kernel.SDPADropout)
	w.combineWith(kernel.Less, f, f, keep)
	w.combineWith(kernel.Times, f, f, 1/keep)
	return f[:w.rows]
}

func setAll(v []float32, x float32) {
	for i := range v {
		v[i] = x
	}
}
