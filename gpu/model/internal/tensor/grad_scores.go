package tensor

import (
	"cmp"
	"math"
	"slices"

	"idlemesh/gpu/kernel"
)

// The kernel attention_back has no sliding window, no soft cap and no sinks. For attention that has one of them, this
// file builds the backward pass from batched matmuls, which compute the scores of one tile of queries at a time.

// maxQueryTile is the most tokens whose scores are in memory at once.
const maxQueryTile = 128

// needsScores reports whether attention_back cannot serve sequences of this length.
func (o *AttentionOptions) needsScores(length int) bool {
	return o.SoftCap != 0 || o.Sinks.Exists() || o.Window > 0 && o.Window < length
}

// A scoreTile is a run of tokens with the keys that any of them sees. Its scores have the shape
// [KV heads of all sequences, tokens, heads in a group, keys].
type scoreTile struct {
	first, tokens  int
	firstKey, keys int
}

// A scoresBackward holds the tensors of that backward pass for one bucket. Except for the keys and values, they are
// ordered by KV head and then by token, so that the queries that share a KV head form one matrix.
type scoresBackward struct {
	*Tape
	*bucketAttention
	kvHeads, group int
	reach          int // the most tokens that a token sees

	q, k, v, gradOut          Tensor
	gradQ, gradK, gradV       Tensor
	scores, probs, gradScores Tensor // of one tile
}

// attendBackwardByScores computes what AttentionBack would, if it knew all attention options.
func (t *Tape) attendBackwardByScores(grads [3]Tensor, grad Tensor, a *bucketAttention) {
	in := a.split(a.qkv)
	s := scoresBackward{
		Tape: t, bucketAttention: a, kvHeads: a.Sequences * a.KVHeads, group: a.heads / a.KVHeads,
		reach: min(cmp.Or(a.Window, t.MaxLength), t.MaxLength),
		q:     t.like(in[0]), k: in[1], v: in[2], gradOut: t.like(grad),
	}
	t.ops.SwapAxes(s.q, in[0], a.Length, s.kvHeads, s.group*a.HeadDim)
	t.ops.SwapAxes(s.gradOut, grad, a.Length, s.kvHeads, s.group*a.HeadDim)
	byHead := a.split(t.ops.Zero(t.newValue(a.Slots(), a.qkv.Cols)))
	s.gradQ, s.gradK, s.gradV = byHead[0], byHead[1], byHead[2]

	flopPerToken := uint64(a.Slots()) * uint64(a.heads) * uint64(2*a.HeadDim+kernel.ExpFLOP)
	step := int(max(1, min(maxQueryTile, uint64(a.Length), t.maxFLOP/flopPerToken)))
	s.scores = t.newValue(s.kvHeads*step*s.group, min(a.Length, s.reach+step-1))
	s.probs, s.gradScores = t.like(s.scores), t.like(s.scores)
	for first := 0; first < a.Length; first += step {
		tile := scoreTile{first: first, tokens: min(step, a.Length-first), firstKey: max(0, first+1-s.reach)}
		tile.keys = first + tile.tokens - tile.firstKey
		s.addTile(tile)
	}
	for i, dst := range grads {
		t.ops.SwapAxes(dst, byHead[i], s.kvHeads, a.Length, dst.Cols/a.KVHeads)
	}
}

// addTile adds a tile's share to the gradients of the queries, keys and values.
func (s *scoresBackward) addTile(tile scoreTile) {
	rows, head := tile.tokens*s.group, s.HeadDim
	strided := func(x Tensor, first, rows, rowStride, batchStride int) matrices {
		return matrices{
			at: x.from(first).Operand, count: s.kvHeads, rows: rows, cols: head,
			rowStride: rowStride, batchStride: batchStride,
		}
	}
	queries := func(x Tensor) matrices { return strided(x, tile.first*s.group*head, rows, head, s.Length*s.group*head) }
	cached := func(x Tensor) matrices {
		return strided(x, tile.firstKey*s.kvHeads*head, tile.keys, s.kvHeads*head, head)
	}
	cacheGradient := func(x Tensor) matrices { return strided(x, tile.firstKey*head, tile.keys, head, s.Length*head) }
	dense := func(x Tensor) matrices { return stack(x.Shaped(s.kvHeads*rows, tile.keys), rows, tile.keys) }
	scores, probs, gradScores := dense(s.scores), dense(s.probs), dense(s.gradScores)
	scale := cmp.Or(s.Scale, 1/math.Sqrt(float64(head)))

	s.setProduct(scores, queries(s.q), cached(s.k).transposed(), scale/cmp.Or(s.SoftCap, 1))
	capped := scores.tensor()
	if s.SoftCap != 0 {
		capped = gradScores.tensor()
		s.ops.unaryWith(kernel.Tanh, capped, scores.tensor(), 0, 0)
		s.ops.MulRow(capped, s.ops.fill(s.newValue(1, tile.keys), s.SoftCap))
	}
	s.softmax(probs, capped, tile)

	s.addProduct(cacheGradient(s.gradV), probs.transposed(), queries(s.gradOut), 1)
	s.setProduct(gradScores, queries(s.gradOut), cached(s.v).transposed(), 1)
	// A sink weights no value, so this is right for probabilities that leave its share out.
	s.ops.record(kernel.SoftmaxBack, gradScores.tensor(), probs.tensor(), gradScores.tensor())
	if s.SoftCap != 0 {
		c := s.ops.record(kernel.UnaryBack, gradScores.tensor(), scores.tensor(), gradScores.tensor())
		c.Params[kernel.UnaryFunction] = kernel.Tanh
	}
	s.setProduct(queries(s.gradQ), gradScores, cached(s.k), scale)
	s.addProduct(cacheGradient(s.gradK), gradScores.transposed(), queries(s.q), scale)
}

// softmax computes the probabilities of a tile from its scores.
func (s *scoresBackward) softmax(probs matrices, scores Tensor, tile scoreTile) {
	mask := s.mask()
	visible := mask.from(s.reach - 1 - (tile.first - tile.firstKey))
	s.ops.binary(kernel.Plus, probs.tensor(), scores, visible, [4]int{s.kvHeads, tile.tokens, s.group, tile.keys},
		[4]int{probs.batchStride, s.group * tile.keys, tile.keys, 1}, [4]int{0, mask.Cols, 0, 1})
	if !s.Sinks.Exists() {
		s.ops.Softmax(probs.tensor())
		return
	}
	// Without the sink, the largest probability is 1/Σexp(score - largest score), to which the sink adds a term.
	largestScore := s.reduceRows(kernel.ReduceMax, probs)
	s.ops.Softmax(probs.tensor())
	largestProb := s.reduceRows(kernel.ReduceMax, probs)
	excess := s.like(largestScore.tensor())
	s.ops.binary(kernel.Minus, excess, s.Sinks, largestScore.tensor(),
		[4]int{s.Sequences, s.KVHeads, tile.tokens, s.group},
		[4]int{0, s.group, 0, 1}, [4]int{s.KVHeads * probs.rows, probs.rows, s.group, 1})
	divisor := s.evaluate(argX.Apply(kernel.Exp).Mul(argY).Add(kernel.Constant(1)),
		stack(excess, probs.rows, 1), largestProb)
	s.evaluateInto(probs, argX.Div(argY), probs, divisor)
}

// mask returns an additive causal mask. Row i is for query i of a tile, and column reach-1 is for the key of the tile's
// first token.
func (s *scoresBackward) mask() Tensor {
	rows := min(maxQueryTile, s.MaxLength)
	cols := s.reach + rows - 1
	return s.constant("mask", s.reach, func() []float32 {
		mask := slices.Repeat([]float32{float32(math.Inf(-1))}, rows*cols)
		for i := range rows {
			clear(mask[i*cols+i:][:s.reach])
		}
		return mask
	}).Reshape(cols)
}
