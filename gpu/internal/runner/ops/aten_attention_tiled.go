package ops

import (
	"iter"
	"math"

	"idlemesh/gpu/internal/runner/abort"
	"idlemesh/gpu/internal/runner/array"
	"idlemesh/gpu/internal/runner/machine"
	"idlemesh/gpu/kernel"
)

// This file computes the attention that the kernel sdpa cannot, with matmuls. It has the weights of one tile of heads
// and queries at a time, so the scores never exist in full.

// A tiledAttention holds the operands of one attention. The queries that share a KV head form one matrix, in which the
// heads of a token are adjacent.
type tiledAttention struct {
	*call
	batch, kvHeads, group, queries, keys int

	q    *value // [batch, kvHeads, queries·group, width]
	k, v *value // [batch, kvHeads, keys, width]
	mask *value // [batch, kvHeads, queries, group, keys], which is added to the scores, or nil
	// noise is nil without dropout. Otherwise it is a result of generatorState, or has the shape of the mask and is 1
	// for each weight that is kept.
	noise *value

	causal         bool
	scale, dropout float32
}

// A span is a range of positions along an axis.
type span struct{ start, count int }

func (s span) of(x *value, axis int) *value { return x.Slice(axis, s.start, s.count, 1) }

// An attentionTile is a part of the scores. It has either whole sequences of the batch, or some heads of one.
type attentionTile struct {
	batch, heads, queries span
	keys                  int    // from the first on, of which its queries see any
	mask                  *value // of its queries and keys, for all heads; may be nil
	// future is added to the scores of its last keys, and is -Inf where a key comes after the query. It is nil if there
	// are no such keys.
	future *value
	drawn  int // the number of scores in earlier tiles
}

// inTiles prepares an attention that does not suit the SDPA kernel. It is computed with matmuls instead, one tile of
// scores at a time.
func (c *call) inTiles(o machine.SDPA) *tiledAttention {
	q, k, v := o.Query, o.Key, o.Value
	a := &tiledAttention{
		call: c, batch: q.Dim(0), kvHeads: k.Dim(1), group: q.Dim(1) / k.Dim(1), queries: q.Dim(2), keys: k.Dim(2),
		noise: c.optionalArg("noise"), causal: o.Causal, scale: o.Scale, dropout: o.Dropout,
	}
	a.q, a.k, a.v = a.matrices(q), a.packed(k), a.packed(v)
	if o.Mask != nil {
		a.mask = a.grouped(o.Mask)
	}
	if c.hasDropoutMask() {
		a.noise = a.grouped(a.noise)
	}
	return a
}

// grouped views [batch, heads, queries, n] as [batch, kvHeads, queries, group, n]. The first three axes may have length
// 1.
func (a *tiledAttention) grouped(x *value) *value {
	for x.Rank() < 4 {
		x = x.Unsqueeze(0)
	}
	x = x.Compact()
	kvHeads, group := a.kvHeads, a.group
	if x.Dim(1) == 1 {
		kvHeads, group = 1, 1
	}
	return a.Reshape(x, x.Dim(0), kvHeads, group, x.Dim(2), x.Dim(3)).Move(2, 3)
}

// packed returns an operand for the matmuls. Dense heads take fewer commands and stay in the cache from tile to tile,
// neither of which repays the copy for one tile on a CPU.
func (a *tiledAttention) packed(x *value) *value {
	if !a.GPU && a.queries <= a.blockLen() {
		return a.Matrix(x)
	}
	return a.Dense(x)
}

// matrices returns the queries, or the result's gradient, in the layout of a.q.
func (a *tiledAttention) matrices(x *value) *value {
	width := x.Dim(-1)
	x = a.grouped(x).Expand([]int{a.batch, a.kvHeads, a.queries, a.group, width})
	return a.packed(a.Reshape(x, a.batch, a.kvHeads, a.queries*a.group, width))
}

// byToken views a tensor with the layout of a.q as [batch, queries, kvHeads, group, width].
func (a *tiledAttention) byToken(x *value) *value {
	return a.Reshape(x, a.batch, a.kvHeads, a.queries, a.group, x.Dim(-1)).Move(2, 1)
}

// byHead turns a result of byToken into [batch, heads, queries, width]. If it must copy, it stores the heads of a token
// together, as the next layer reads them.
func (a *tiledAttention) byHead(x *value) *value {
	return a.Reshape(x, a.batch, a.queries, a.kvHeads*a.group, x.Dim(-1)).Move(1, 2)
}

// blockLen returns the number of queries in a tile. It decides the order of the gradients' sums and the dropout, so it
// is the same for every target. A causal block computes half a square of scores in vain, so short ones are better
// there.
func (a *tiledAttention) blockLen() int {
	const short, long, longSequence = 128, 256, 1024
	if a.causal && a.queries <= longSequence {
		return short
	}
	return long
}

// tiles yields the tiles from the last queries to the first, so that causal tiles shrink and fit in the memory of those
// before them. Values that the loop's body creates last only for their iteration.
func (a *tiledAttention) tiles() iter.Seq[attentionTile] {
	return func(yield func(attentionTile) bool) {
		drawn := 0
		for later, count := range a.Parts(a.queries, 1, a.blockLen()) {
			first := a.queries - later - count
			t := attentionTile{queries: span{first, count}, keys: a.keys}
			if a.causal {
				t.keys = min(a.keys, first+count)
			}
			if a.mask != nil {
				t.mask = a.Dense(a.block(t, a.mask))
			}
			t.future = a.futureOf(t)
			perHead, most := count*a.group*t.keys, a.ScoresLen()
			if sequence := a.kvHeads * perHead; !a.GPU && a.mask != nil && sequence >= most/4 {
				most = min(most, sequence) // The padding mask of one sequence is a row, which the matmul adds.
			}
			for b, sequences := range a.Parts(a.batch, a.kvHeads*perHead, most) {
				for h, heads := range a.Parts(a.kvHeads, perHead, a.ScoresLen()) {
					t.batch, t.heads, t.drawn = span{b, sequences}, span{h, heads}, drawn
					if !yield(t) {
						return
					}
					drawn += sequences * heads * perHead
				}
			}
		}
	}
}

// block returns the queries and keys of a tile from a tensor that broadcasts to the shape of a.mask, for all heads.
func (a *tiledAttention) block(t attentionTile, x *value) *value {
	x = x.Expand([]int{x.Dim(0), x.Dim(1), a.queries, x.Dim(3), a.keys})
	return t.queries.of(x, 2).Slice(4, 0, t.keys, 1).Compact()
}

// futureOf returns the causal mask of a tile, or nil. It leaves out the keys that all queries see only if those are
// over two thirds, because adding it to a part of each row takes three times the passes.
func (a *tiledAttention) futureOf(t attentionTile) *value {
	first := t.queries.start
	if !a.causal || first+1 >= t.keys {
		return nil
	}
	if 3*first <= 2*t.keys {
		first = 0
	}
	positions := a.Iota(a.queries)
	return a.Express(x1.Combine(kernel.LessOrEqual, x0).Select(number(0), number(math.Inf(-1))),
		t.queries.of(positions, 0).Unsqueeze(1).Unsqueeze(2), positions.Slice(0, first, t.keys-first, 1))
}

// headsOf returns a tile's part of the first two axes, unless they broadcast.
func (t attentionTile) headsOf(x *value) *value {
	for axis, s := range [...]span{t.batch, t.heads} {
		if x.Dim(axis) > 1 {
			x = s.of(x, axis)
		}
	}
	return x
}

// keysOf returns a tile's part of a tensor with the layout of the keys.
func (t attentionTile) keysOf(x *value) *value { return t.headsOf(x).Slice(2, 0, t.keys, 1) }

// rowsOf returns a tile's part of a tensor with the layout of a.q.
func (a *tiledAttention) rowsOf(t attentionTile, x *value) *value {
	return t.headsOf(x).Slice(2, t.queries.start*a.group, t.queries.count*a.group, 1)
}

// byQuery views a matrix for each of a tile's heads with the axes of a.mask.
func (a *tiledAttention) byQuery(t attentionTile, x *value) *value {
	return a.Reshape(x, t.batch.count, t.heads.count, t.queries.count, a.group, x.Dim(3))
}

// combineRows evaluates an expression of a matrix for each of a tile's heads, and of an operand with the axes of
// a.mask.
func (a *tiledAttention) combineRows(t attentionTile, e kernel.Expr, x, other *value) *value {
	return a.Reshape(a.Express(e, a.byQuery(t, x), other), x.Shape...)
}

// store copies a tile's rows into a tensor with the layout of a.q.
func (a *tiledAttention) store(t attentionTile, dst, rows *value) {
	a.CopyInto(a.Reshape(a.rowsOf(t, dst), t.batch.count*t.heads.count, rows.Dim(2)*rows.Dim(3)), rows)
}

// scores returns a tile's scores with both masks.
func (a *tiledAttention) scores(t attentionTile) *value {
	e, mask := machine.Epilogue{Alpha: a.scale}, t.mask
	if mask != nil {
		mask = t.headsOf(mask)
	}
	if mask != nil && mask.Len() == t.keys && mask.Dim(4) == t.keys {
		e.Bias, mask = mask, nil
	}
	scores := a.MatMul(a.rowsOf(t, a.q), t.keysOf(a.k).Move(2, 3), e)
	switch {
	case mask == nil:
	case a.group > 1 && mask.Dim(2) > 1: // An expression has only four axes.
		scores = a.Reshape(a.Binary(kernel.Plus, a.byQuery(t, scores), mask), scores.Shape...)
	default:
		scores = a.combineRows(t, x0.Add(x1), scores.Donate(), mask)
	}
	if t.future == nil {
		return scores
	}
	width := t.future.Dim(-1)
	if width == t.keys {
		return a.combineRows(t, x0.Add(x1), scores.Donate(), t.future)
	}
	last := a.matrix(scores, 3).Slice(1, t.keys-width, width, 1)
	own := a.Empty(array.Float32, with(scores.Shape, 3, width)...)
	a.CopyInto(a.matrix(own, 3), last)
	a.CopyInto(last, a.combineRows(t, x0.Add(x1), own.Donate(), t.future))
	return scores
}

// weights returns the softmax of a tile's scores, and the largest score of each row. Where that is not finite, the
// kernel's weights are, so the caller must multiply the row by rowFactor.
func (a *tiledAttention) weights(t attentionTile) (weights, largest *value) {
	scores := a.scores(t)
	largest = a.max(scores, 1<<3)
	return a.rowwise(kernel.Command{Op: kernel.Softmax}, scores.Donate()), largest
}

// boost returns the factor of the weights that dropout keeps. The matmuls apply it, which saves a pass.
func (a *tiledAttention) boost() float32 {
	if a.noise == nil {
		return 1
	}
	return float32(1 / (1 - float64(a.dropout)))
}

// dropper returns the function that zeroes the dropped ones of a tile's weights, or of their gradients.
func (a *tiledAttention) dropper(t attentionTile) func(*value) *value {
	if a.noise == nil {
		return func(x *value) *value { return x }
	}
	var noise *value
	isKept := x1
	if a.noise.Type.IsFloat() {
		noise = a.Dense(t.headsOf(a.block(t, a.noise)))
	} else {
		noise, isKept = a.uniformOf(t), x1.Combine(kernel.Less, number(1-float64(a.dropout)))
	}
	return func(x *value) *value { return a.combineRows(t, x0.Mul(isKept), x, noise) }
}

// uniformOf returns a random number for each score of a tile. It does not depend on how the heads are divided.
func (a *tiledAttention) uniformOf(t attentionTile) *value {
	const perCounter = 4
	shape := []int{t.batch.count, t.heads.count, t.queries.count, a.group, t.keys}
	n, skipped := array.Count(shape), t.drawn%perCounter
	numbers := a.Random(kernel.Uniform, []int{skipped + n}, drawFrom(a.noise, t.drawn/perCounter))
	return a.Reshape(numbers.Slice(0, skipped, n, 1), shape...)
}

// forward returns the attention's output. It computes the scores one tile at a time.
func (a *tiledAttention) forward() *value {
	out := a.Empty(array.Float32, with(a.q.Shape, 3, a.v.Dim(3))...)
	boosted := machine.Epilogue{Alpha: a.boost()}
	largest := a.Empty(array.Float32, with(a.q.Shape, 3, 1)...)
	for t := range a.tiles() {
		weights, ofTile := a.weights(t)
		a.store(t, largest, ofTile)
		a.MatMulInto(a.rowsOf(t, out), a.dropper(t)(weights.Donate()), t.keysOf(a.v), boosted)
	}
	factors := a.Express(rowFactor(x0), largest.Donate())
	return a.byHead(a.Binary(kernel.Times, a.byToken(out), a.byToken(factors)))
}

// backward returns the gradients of the queries, the keys, the values and the mask. Only those that the node's outputs
// ask for are valid. It computes the attention weights of each tile again.
func (a *tiledAttention) backward() []*value {
	gradOut := a.matrices(a.arg("gradient"))
	accumulates := a.causal || a.queries > a.blockLen()
	newSum := a.Empty
	if accumulates {
		newSum = a.Zeros
	}
	gradQ := a.Empty(array.Float32, a.q.Shape...)
	gradK, gradV := newSum(array.Float32, a.k.Shape...), newSum(array.Float32, a.v.Shape...)
	var gradMask *value
	if a.wants(3) && a.causal {
		abort.Errorf("causal attention has no gradient for its mask")
	} else if a.wants(3) {
		gradMask = a.Empty(array.Float32, with(a.q.Shape, 3, a.keys)...)
	}
	for t := range a.tiles() {
		weights, largest := a.weights(t)
		drop, rows := a.dropper(t), a.Express(rowFactor(x1).Mul(x0), a.rowsOf(t, gradOut), largest)
		if a.wants(2) {
			e := machine.Epilogue{Alpha: a.boost(), Accumulate: accumulates}
			a.MatMulInto(t.keysOf(gradV), drop(weights).Move(2, 3), rows, e)
		}
		if !a.wants(0) && !a.wants(1) && !a.wants(3) {
			continue
		}
		gradWeights := drop(a.MatMul(rows, t.keysOf(a.v).Move(2, 3), machine.Epilogue{Alpha: a.boost()}).Donate())
		gradScores := a.rowwise(kernel.Command{Op: kernel.SoftmaxBack}, weights.Donate(), gradWeights)
		if a.wants(0) {
			a.MatMulInto(a.rowsOf(t, gradQ), gradScores, t.keysOf(a.k), machine.Epilogue{Alpha: a.scale})
		}
		if a.wants(1) {
			e := machine.Epilogue{Alpha: a.scale, Accumulate: accumulates}
			a.MatMulInto(t.keysOf(gradK), gradScores.Move(2, 3), a.rowsOf(t, a.q), e)
		}
		if a.wants(3) {
			a.store(t, gradMask, gradScores)
		}
	}
	if a.wants(0) {
		gradQ = a.byHead(a.byToken(gradQ))
	}
	if a.wants(3) {
		gradMask = a.byHead(a.byToken(gradMask))
	}
	return []*value{gradQ, gradK, gradV, gradMask}
}
