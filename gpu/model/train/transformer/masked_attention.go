package transformer

import (
	"cmp"
	"math"
	"slices"

	"idlemesh/gpu/kernel"
	"idlemesh/gpu/model/internal/tensor"
)

// The kernel attention_back has neither a sliding window nor a soft cap. For layers that have one, this file builds the
// backward pass from batched matmuls, which recompute the scores of one tile of queries at a time.

// maxQueryTile is the most tokens whose scores are in memory at once.
const maxQueryTile = 128

// maskedScratch holds the tensors of that pass. They are ordered by KV head and then by token, so that the queries that
// share a KV head form one matrix.
type maskedScratch struct {
	q, gradOut, gradQKV     kernel.Operand
	scores, probs, gradient kernel.Operand // of one tile
}

// needsMask reports whether attention_back cannot serve a layer for sequences of this length.
func (n *Network) needsMask(l *layer, length int) bool {
	return n.spec.AttnSoftCap != 0 || l.window > 0 && l.window < length
}

// reach returns the most tokens that a token sees in a layer.
func (n *Network) reach(l *layer) int { return min(cmp.Or(l.window, n.length), n.length) }

// uploadMasks gives an additive mask to the layers that need one. Row i is for query i of a tile, and column reach-1 is
// for the key of the tile's first token.
func (n *Network) uploadMasks(alloc *tensor.Allocator) {
	masks := map[int]tensor.Tensor{}
	for i := range n.layers {
		l := &n.layers[i]
		if !n.needsMask(l, n.length) {
			continue
		}
		reach, rows := n.reach(l), min(maxQueryTile, n.length)
		if _, ok := masks[reach]; !ok {
			columns := reach + rows - 1
			values := slices.Repeat([]float32{float32(math.Inf(-1))}, rows*columns)
			for r := range rows {
				clear(values[r*columns+r:][:reach])
			}
			masks[reach] = alloc.Vector(values).Reshape(columns)
		}
		l.mask, n.hasMasks = masks[reach], true
	}
}

func (n *Network) placeMasked(p *placer, t int) {
	w, scores := n.widths(n.largestLayer()), min(maxQueryTile, n.length)*n.Heads
	n.masked = maskedScratch{
		q: p.first(t, w[0]), gradOut: p.next(t, w[0]), gradQKV: p.next(t, w[0]+w[1]+w[2]),
		scores: p.first(t, scores), probs: p.first(t, scores), gradient: p.first(t, scores),
	}
}

// attendBackwardMasked computes what the AttentionBack command c would, if it knew the layer's window and soft cap.
func (n *Network) attendBackwardMasked(c kernel.Command, l *layer, b *bucket) {
	s, kvHeads, widths := &n.masked, b.sequences*l.KVHeads, n.widths(l)
	in, grad := n.splitQKV(l, c.A, b.slots()), n.splitQKV(l, s.gradQKV, b.slots())
	n.swapAxes(s.q, in[0], b.length, kvHeads, widths[0]/l.KVHeads)
	n.swapAxes(s.gradOut, c.B, b.length, kvHeads, widths[0]/l.KVHeads)
	n.zero(s.gradQKV, b.slots(), widths[0]+widths[1]+widths[2])
	flopPerToken := uint64(b.slots()) * uint64(n.Heads) * uint64(2*l.Head+kernel.ExpFLOP)
	step := int(max(1, min(maxQueryTile, n.maxFLOP/flopPerToken)))
	for first := 0; first < b.length; first += step {
		t := tile{first: first, tokens: min(step, b.length-first), firstKey: max(0, first+1-n.reach(l))}
		t.keys, t.kvHeads, t.group = first+t.tokens-t.firstKey, kvHeads, n.Heads/l.KVHeads
		n.tileBackward(l, t, b.length, in, grad)
	}
	for i, dst := range n.splitQKV(l, c.Dst, b.slots()) {
		n.swapAxes(dst, grad[i], kvHeads, b.length, widths[i]/l.KVHeads)
	}
}

// A tile is a run of tokens with the keys that any of them sees. Its scores are [kvHeads, tokens, group, keys].
type tile struct{ first, tokens, firstKey, keys, kvHeads, group int }

// tileBackward adds a tile's share to the gradients of the queries, keys and values.
func (n *Network) tileBackward(l *layer, t tile, length int, in, grad [3]kernel.Operand) {
	s, rows := &n.masked, t.tokens*t.group
	queries := func(o kernel.Operand) matrices {
		return matrices{row(o, t.first*t.group, l.Head), t.kvHeads, rows, l.Head, l.Head, length * t.group * l.Head}
	}
	cached := func(o kernel.Operand) matrices { // Keys and values are still ordered by token.
		return matrices{row(o, t.firstKey*t.kvHeads, l.Head), t.kvHeads, t.keys, l.Head, t.kvHeads * l.Head, l.Head}
	}
	cacheGrad := func(o kernel.Operand) matrices {
		return matrices{row(o, t.firstKey, l.Head), t.kvHeads, t.keys, l.Head, l.Head, length * l.Head}
	}
	scores := func(o kernel.Operand) matrices { return matrices{o, t.kvHeads, rows, t.keys, t.keys, rows * t.keys} }
	all, softCap := elementwise{n, t.kvHeads * rows, t.keys}, n.spec.AttnSoftCap
	scale, capped := cmp.Or(n.spec.AttnScale, 1/math.Sqrt(float64(l.Head))), s.scores

	n.batchedMatmul(scores(s.scores), queries(s.q), cached(in[1]), kernel.TransB, scale/cmp.Or(softCap, 1), 0)
	if softCap != 0 {
		capped = s.gradient
		all.unary(kernel.Tanh, capped, s.scores)
		all.scale(capped, softCap)
	}
	n.record(kernel.Command{
		Op: kernel.Binary, M: uint32(t.kvHeads), N: uint32(t.tokens), K: uint32(t.group), L: uint32(t.keys),
		Dst: s.probs, A: capped, B: row(l.mask.Operand, n.reach(l)-1-(t.first-t.firstKey), 1),
		Params: [10]uint32{kernel.Plus, uint32(rows * t.keys), uint32(t.group * t.keys), uint32(t.keys), 1,
			0, uint32(l.mask.Cols), 0, 1},
	})
	all.apply(kernel.Softmax, s.probs, s.probs, kernel.Operand{})

	n.batchedMatmul(cacheGrad(grad[2]), scores(s.probs), queries(s.gradOut), kernel.TransA, 1, 1)
	n.batchedMatmul(scores(s.gradient), queries(s.gradOut), cached(in[2]), kernel.TransB, 1, 0)
	if all.apply(kernel.SoftmaxBack, s.gradient, s.probs, s.gradient); softCap != 0 {
		all.unaryBackward(kernel.Tanh, s.gradient, s.scores)
	}
	n.batchedMatmul(queries(grad[0]), scores(s.gradient), cached(in[1]), 0, scale, 0)
	n.batchedMatmul(cacheGrad(grad[1]), scores(s.gradient), queries(s.q), kernel.TransA, scale, 1)
}

// matrices locates a batch of matrices. The strides are in elements.
type matrices struct {
	at                                           kernel.Operand
	count, rows, columns, rowStride, batchStride int
}

// batchedMatmul computes dst = alpha·a·b + beta·dst, with the operands that the flags name transposed.
func (n *Network) batchedMatmul(dst, a, b matrices, flags uint16, alpha, beta float64) {
	c := kernel.Command{
		Op: kernel.Gemm, Flags: flags, M: uint32(dst.rows), N: uint32(dst.columns), K: uint32(a.columns),
		L: uint32(dst.count), Dst: dst.at, A: a.at, B: b.at, Params: [10]uint32{6: bits(alpha), 7: bits(beta)},
	}
	if flags&kernel.TransA != 0 {
		c.K = uint32(a.rows)
	}
	for i, m := range [...]matrices{a, b, dst} {
		if c.Params[i] = uint32(m.rowStride); dst.count > 1 {
			c.Params[3+i] = uint32(m.batchStride)
		}
	}
	n.record(c)
}

// swapAxes copies src[outer, inner, width] to dst[inner, outer, width].
func (n *Network) swapAxes(dst, src kernel.Operand, outer, inner, width int) {
	const middleSwapped = 0x3120
	n.record(kernel.Command{
		Op: kernel.Transpose, M: 1, N: uint32(outer), K: uint32(inner), L: uint32(width), Dst: dst, A: src,
		Params: [10]uint32{middleSwapped},
	})
}
