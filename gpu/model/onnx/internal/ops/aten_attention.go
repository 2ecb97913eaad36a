package ops

import (
	"iter"
	"math"

	"idlemesh/gpu/kernel"
	"idlemesh/gpu/model/onnx/internal/abort"
	"idlemesh/gpu/model/onnx/internal/array"
	"idlemesh/gpu/model/onnx/internal/machine"
)

// The operators in this file are PyTorch's scaled_dot_product_attention and its gradient. Both compute the weights of
// one tile of heads and queries at a time, so the scores never exist in full. The kernels attention and attention_back
// take no mask and no dropout, and on a CPU they are slower than matmuls.

func attentionOperators() []operator {
	return []operator{
		single("Attention", attentionForward), {"AttentionBackward", attentionBackward},
		single("GeneratorState", generatorState),
	}
}

// generatorState returns the key from which both passes draw the same dropout: the job's seed, the stream and the step.
func generatorState(c *call) *value {
	stream := c.Int("stream", 0)
	return c.Eval(func(in []*array.Array) *array.Array {
		return array.Ints(int(in[0].I[0]), stream, int(in[0].I[1]))
	}, c.seed())
}

// An sdpa holds the operands of one attention. The queries that share a KV head form one matrix, in which the heads of
// a token are adjacent.
type sdpa struct {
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
	bias                  *value // of its queries and keys, for all heads; may be nil
	// seesKey is 0 for each query whose keys are all masked, which gives zeros, and 1 for the others. It has the axes of
	// bias, and is nil without a mask.
	seesKey *value
	drawn   int // the number of scores in earlier tiles
}

// newSDPA reads the arguments query [batch, heads, queries, width], key and value [batch, kvHeads, keys, width], and
// the optional mask and noise.
func (c *call) newSDPA() *sdpa {
	q, k, v := c.real(c.arg("query")), c.real(c.arg("key")), c.real(c.arg("value"))
	for _, x := range []*value{q, k, v} {
		if x.Rank() != 4 || x.Len() == 0 {
			abort.Errorf("an operand must have four axes and some elements, not shape %v", x.Shape)
		}
	}
	if k.Dim(0) != q.Dim(0) || q.Dim(1)%k.Dim(1) != 0 || [3]int(k.Shape) != [3]int(v.Shape) {
		abort.Errorf("shapes %v, %v and %v do not match", q.Shape, k.Shape, v.Shape)
	}
	a := &sdpa{
		call: c, batch: q.Dim(0), kvHeads: k.Dim(1), group: q.Dim(1) / k.Dim(1), queries: q.Dim(2), keys: k.Dim(2),
		noise:  c.optionalArg("noise"),
		causal: c.flag("causal"), scale: c.Float("scale", 1), dropout: c.Float("dropout", 0),
	}
	a.q, a.k, a.v = a.matrices(q), a.packed(k), a.packed(v)
	if mask := c.optionalArg("mask"); mask != nil {
		a.mask = a.additive(mask)
	}
	switch {
	case a.noise != nil && a.noise.Type.IsFloat():
		a.noise = a.grouped(a.noise)
	case a.noise != nil && a.noise.Len() != 3:
		abort.Errorf("the noise must be a mask or a generator's state")
	}
	return a
}

// grouped views [batch, heads, queries, n] as [batch, kvHeads, queries, group, n]. The first three axes may have length
// 1.
func (a *sdpa) grouped(x *value) *value {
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
func (a *sdpa) packed(x *value) *value {
	if !a.GPU && a.queries <= a.blockLen() {
		return a.Matrix(x)
	}
	return a.Dense(x)
}

// matrices returns the queries, or the result's gradient, in the layout of a.q.
func (a *sdpa) matrices(x *value) *value {
	width := x.Dim(-1)
	x = a.grouped(x).Expand([]int{a.batch, a.kvHeads, a.queries, a.group, width})
	return a.packed(a.Reshape(x, a.batch, a.kvHeads, a.queries*a.group, width))
}

// byHead undoes matrices. If it must copy, it stores the heads of a token together, as the next layer reads them.
func (a *sdpa) byHead(x *value) *value {
	x = a.Reshape(x, a.batch, a.kvHeads, a.queries, a.group, x.Dim(-1)).Move(2, 1)
	return a.Reshape(x, a.batch, a.queries, a.kvHeads*a.group, x.Dim(-1)).Move(1, 2)
}

func (a *sdpa) additive(mask *value) *value {
	if mask.Type == array.Bool {
		return a.Express(x0.Select(number(0), number(math.Inf(-1))), a.grouped(mask))
	}
	return a.grouped(mask)
}

// blockLen returns the number of queries in a tile. It decides the order of the gradients' sums and the dropout, so it
// is the same for every target. A causal block computes half a square of scores in vain, so short ones are better
// there.
func (a *sdpa) blockLen() int {
	const short, long, longSequence = 128, 256, 1024
	if a.causal && a.queries <= longSequence {
		return short
	}
	return long
}

// tiles yields the tiles from the last queries to the first, so that causal tiles shrink and fit in the memory of those
// before them. Values that the loop's body creates last only for their iteration.
func (a *sdpa) tiles() iter.Seq[attentionTile] {
	return func(yield func(attentionTile) bool) {
		drawn := 0
		for later, count := range a.Parts(a.queries, 1, a.blockLen()) {
			first := a.queries - later - count
			t := attentionTile{queries: span{first, count}, keys: a.keys}
			if a.causal {
				t.keys = min(a.keys, first+count)
			}
			t.bias = a.biasOf(t)
			if a.mask != nil { // A row of only -Inf would be NaN, so it is unmasked here and multiplied by zero later.
				t.seesKey = a.Express(x0.Combine(kernel.NotEqual, number(math.Inf(-1))), a.max(t.bias, 1<<4))
				t.bias = a.Express(x1.Select(x0, number(0)), t.bias, t.seesKey)
			}
			perHead, most := count*a.group*t.keys, a.TileLen()
			if sequence := a.kvHeads * perHead; !a.GPU && a.mask != nil && sequence >= most/4 {
				most = min(most, sequence) // The padding mask of one sequence is a row, which the matmul adds.
			}
			for b, sequences := range a.Parts(a.batch, a.kvHeads*perHead, most) {
				for h, heads := range a.Parts(a.kvHeads, perHead, a.TileLen()) {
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
func (a *sdpa) block(t attentionTile, x *value) *value {
	x = x.Expand([]int{x.Dim(0), x.Dim(1), a.queries, x.Dim(3), a.keys})
	return t.queries.of(x, 2).Slice(4, 0, t.keys, 1).Compact()
}

// biasOf returns what the masks add to the scores of a tile's queries, or nil.
func (a *sdpa) biasOf(t attentionTile) *value {
	if !a.causal {
		if a.mask == nil {
			return nil
		}
		return a.Dense(a.block(t, a.mask))
	}
	mask := a.Reshape(a.Literal(0), 1, 1, 1, 1, 1)
	if a.mask != nil {
		mask = a.block(t, a.mask)
	}
	positions := a.Iota(a.queries)
	return a.Express(x1.Combine(kernel.LessOrEqual, x0).Select(x2, number(math.Inf(-1))),
		t.queries.of(positions, 0).Unsqueeze(1).Unsqueeze(2), positions.Slice(0, 0, t.keys, 1), mask)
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
func (a *sdpa) rowsOf(t attentionTile, x *value) *value {
	return t.headsOf(x).Slice(2, t.queries.start*a.group, t.queries.count*a.group, 1)
}

// combineRows evaluates an expression of a matrix for each of a tile's heads, and of an operand with the axes of
// a.mask.
func (a *sdpa) combineRows(t attentionTile, e kernel.Expr, x, other *value) *value {
	split := a.Reshape(x, t.batch.count, t.heads.count, t.queries.count, a.group, x.Dim(3))
	return a.Reshape(a.Express(e, split, other), x.Shape...)
}

// withoutBlind zeroes the rows of the queries that see no key.
func (a *sdpa) withoutBlind(t attentionTile, rows *value) *value {
	if t.seesKey == nil {
		return rows
	}
	return a.combineRows(t, x0.Mul(x1), rows, t.headsOf(t.seesKey))
}

// store copies a tile's rows into a tensor with the layout of a.q.
func (a *sdpa) store(t attentionTile, dst, rows *value) {
	a.CopyInto(a.Reshape(a.rowsOf(t, dst), t.batch.count*t.heads.count, rows.Dim(2)*rows.Dim(3)), rows)
}

// weights returns the softmax of a tile's scores.
func (a *sdpa) weights(t attentionTile) *value {
	e, bias := machine.Epilogue{Alpha: a.scale}, t.bias
	if bias != nil {
		bias = t.headsOf(bias)
	}
	if bias != nil && bias.Len() == t.keys && bias.Dim(4) == t.keys {
		e.Bias, bias = bias, nil
	}
	scores := a.MatMul(a.rowsOf(t, a.q), t.keysOf(a.k).Move(2, 3), e)
	if bias != nil {
		scores = a.combineRows(t, x0.Add(x1), scores.Donate(), bias)
	}
	return a.Softmax(kernel.Softmax, scores.Donate())
}

// boost returns the factor of the weights that dropout keeps. The matmuls apply it, which saves a pass.
func (a *sdpa) boost() float32 {
	if a.noise == nil {
		return 1
	}
	return float32(1 / (1 - float64(a.dropout)))
}

// dropper returns the function that zeroes the dropped ones of a tile's weights, or of their gradients.
func (a *sdpa) dropper(t attentionTile) func(*value) *value {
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
func (a *sdpa) uniformOf(t attentionTile) *value {
	const perCounter = 4
	shape := []int{t.batch.count, t.heads.count, t.queries.count, a.group, t.keys}
	n, skipped := array.Count(shape), t.drawn%perCounter
	numbers := a.Random(kernel.Uniform, []int{skipped + n}, machine.Patch{From: a.noise,
		Set: func(c *kernel.Command, key *array.Array) {
			c.Params[kernel.RNGSeed], c.Params[kernel.RNGSeedHigh] = uint32(key.I[0]), uint32(key.I[1])
			c.Params[kernel.RNGCounter], c.Params[kernel.RNGCounterHigh] = uint32(t.drawn/perCounter), uint32(key.I[2])
		}})
	return a.Reshape(numbers.Slice(0, skipped, n, 1), shape...)
}

func attentionForward(c *call) *value {
	a := c.newSDPA()
	out := a.Empty(array.Float32, with(a.q.Shape, 3, a.v.Dim(3))...)
	boosted := machine.Epilogue{Alpha: a.boost()}
	for t := range a.tiles() {
		weights := a.dropper(t)(a.weights(t).Donate())
		if t.seesKey == nil {
			a.MatMulInto(a.rowsOf(t, out), weights, t.keysOf(a.v), boosted)
		} else {
			a.store(t, out, a.withoutBlind(t, a.MatMul(weights, t.keysOf(a.v), boosted).Donate()))
		}
	}
	return a.byHead(out)
}

// attentionBackward takes the forward arguments and gradient, and returns the gradients of query, key and value. A
// fourth result is the gradient of all scores, from which that of a mask follows. Causal attention lacks it.
func attentionBackward(c *call) []*value {
	a := c.newSDPA()
	gradOut := a.matrices(c.arg("gradient"))
	accumulates := a.causal || a.queries > a.blockLen()
	newSum := a.Empty
	if accumulates {
		newSum = a.Zeros
	}
	gradQ := a.Empty(array.Float32, a.q.Shape...)
	gradK, gradV := newSum(array.Float32, a.k.Shape...), newSum(array.Float32, a.v.Shape...)
	var gradMask *value
	if c.wants(3) && a.causal {
		abort.Errorf("causal attention has no gradient for its mask")
	} else if c.wants(3) {
		gradMask = a.Empty(array.Float32, with(a.q.Shape, 3, a.keys)...)
	}
	for t := range a.tiles() {
		weights, drop, rows := a.weights(t), a.dropper(t), a.withoutBlind(t, a.rowsOf(t, gradOut))
		if c.wants(2) {
			e := machine.Epilogue{Alpha: a.boost(), Accumulate: accumulates}
			a.MatMulInto(t.keysOf(gradV), drop(weights).Move(2, 3), rows, e)
		}
		if !c.wants(0) && !c.wants(1) && !c.wants(3) {
			continue
		}
		gradWeights := drop(a.MatMul(rows, t.keysOf(a.v).Move(2, 3), machine.Epilogue{Alpha: a.boost()}).Donate())
		gradScores := a.rowwise(kernel.Command{Op: kernel.SoftmaxBack}, weights.Donate(), gradWeights)
		if c.wants(0) {
			a.MatMulInto(a.rowsOf(t, gradQ), gradScores, t.keysOf(a.k), machine.Epilogue{Alpha: a.scale})
		}
		if c.wants(1) {
			e := machine.Epilogue{Alpha: a.scale, Accumulate: accumulates}
			a.MatMulInto(t.keysOf(gradK), gradScores.Move(2, 3), a.rowsOf(t, a.q), e)
		}
		if c.wants(3) {
			a.store(t, gradMask, gradScores)
		}
	}
	if c.wants(0) {
		gradQ = a.byHead(gradQ)
	}
	if c.wants(3) {
		gradMask = a.byHead(gradMask)
	}
	return []*value{gradQ, gradK, gradV, gradMask}
}
