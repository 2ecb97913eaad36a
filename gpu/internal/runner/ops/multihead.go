package ops

import (
	"math"

	"idlemesh/gpu/internal/runner/abort"
	"idlemesh/gpu/internal/runner/array"
	"idlemesh/gpu/internal/runner/proto"
	"idlemesh/gpu/kernel"
)

func multiHeadOperators() []operator {
	return []operator{{"Attention", standardAttention}, single("RotaryEmbedding", func(c *call) *value {
		return c.rotaryEmbedding(c.Int("num_heads", 0), c.float(1), c.float(2), c.optional(3))
	})}
}

// splitHeads returns x with the axes batch, head, token and element. An x with three axes has its heads in the last.
func (c *call) splitHeads(x *value, heads int) *value {
	switch {
	case x.Rank() == 4:
		return x
	case x.Rank() != 3 || heads < 1 || x.Dim(2)%heads != 0:
		abort.Errorf("shape %v cannot be divided into %d heads", x.Shape, heads)
	}
	return c.Reshape(x, x.Dim(0), x.Dim(1), heads, x.Dim(2)/heads).Move(2, 1)
}

// joinHeads undoes splitHeads for a tensor that had the given rank.
func (c *call) joinHeads(x *value, rank int) *value {
	if rank == 4 {
		return x
	}
	return c.Reshape(x.Move(1, 2), x.Dim(0), x.Dim(2), x.Dim(1)*x.Dim(3))
}

// A multiHead is an attention over tensors from splitHeads. Several heads of queries may share one of keys and values.
type multiHead struct {
	*call
	q, k, v *value
	bias    *value // is added to the scores; nil if there is none
	past    int    // keys before the first query's
}

// prepend puts a KV cache, which may be nil, before the keys and values.
func (a *multiHead) prepend(keys, values *value) {
	if keys != nil && values != nil {
		a.k, a.v, a.past = a.Concat(2, keys, a.k), a.Concat(2, values, a.v), keys.Dim(2)
	} else if keys != nil || values != nil {
		abort.Errorf("past keys and past values must be given together")
	}
}

func (a *multiHead) addBias(bias *value) {
	if a.bias != nil && bias != nil {
		a.bias = a.add(a.bias, bias)
	} else if bias != nil {
		a.bias = bias
	}
}

// mask adds a penalty to the scores where an integer or boolean tensor is not positive.
func (a *multiHead) mask(visible *value, penalty float64) {
	a.addBias(a.each(visible, array.Float32, func(x float64) float64 {
		if x > 0 {
			return 0
		}
		return penalty
	}))
}

// maskBy adds a penalty to the scores that a rule hides. The rule gets one element of lengths for each sequence.
func (a *multiHead) maskBy(lengths *value, queries int, penalty float64, sees func(length, query, key int) bool) {
	keys := a.k.Dim(2)
	a.addBias(a.Eval(func(in []*array.Array) *array.Array {
		out := array.New(array.Float32, in[0].Len(), 1, queries, keys)
		for i := range out.F {
			if !sees(int(in[0].At(i/keys/queries)), i/keys%queries, i%keys) {
				out.F[i] = float32(penalty)
			}
		}
		return out
	}, lengths))
}

// maskWindow limits each query to a sliding window: its own position, with the given numbers of keys before and after
// it, where -1 means all. If the sequences' lengths are given, the last query has the position of its sequence's last
// key, and later keys are padding, which is hidden too.
func (a *multiHead) maskWindow(lengths *value, before, after int) {
	queries, isPadded := a.q.Dim(2), lengths != nil
	if !isPadded && before < 0 && after < 0 {
		return
	} else if !isPadded {
		lengths = a.Static(array.Ints(a.past + queries))
	}
	a.maskBy(lengths, queries, math.Inf(-1), func(length, query, key int) bool {
		own := length - queries + query
		return (before < 0 || own-key <= before) && (after < 0 || key-own <= after) && (!isPadded || key < length)
	})
}

// grouped splits the axis of heads into the heads of keys and the queries for each.
func (a *multiHead) grouped(x *value) *value {
	if x == nil {
		return nil
	}
	for x.Rank() < 4 {
		x = x.Unsqueeze(0)
	}
	groups := min(x.Dim(1), a.k.Dim(1))
	return a.Reshape(x, x.Dim(0), groups, x.Dim(1)/groups, x.Dim(2), x.Dim(3))
}

// attend returns the result, in which a query that sees no key gives zeros. If stages are wanted, it also returns the
// scores after scaling, capping, the bias and the softmax.
func (a *multiHead) attend(wantStages bool) (y *value, stages []*value) {
	scale, limit := a.Float("scale", 0), a.Float("softcap", 0)
	if scale == 0 {
		scale = float32(1 / math.Sqrt(float64(a.q.Dim(3))))
	}
	q, k, v, bias := a.grouped(a.q), a.grouped(a.k).Move(-1, -2), a.grouped(a.v), a.grouped(a.bias)
	ungrouped := func(x *value) *value { return a.Reshape(x, with(a.q.Shape, 3, x.Dim(4))...) }
	if !wantStages && limit <= 0 {
		attributes := []proto.Attribute{intsAttribute("axis", -1), intsAttribute("safe", 1)}
		return ungrouped(attention(a.withAttributes([]*value{q, k, v, bias, a.Literal(scale)}, attributes...))), nil
	}
	scaled := a.affine(q, k, nil, scale)
	capped := scaled
	if limit > 0 {
		capped = a.mul(a.apply(tanh, a.div(scaled, a.Literal(limit)).Donate()), a.Literal(limit))
	}
	biased := capped
	if bias != nil {
		biased = a.add(capped, bias)
	}
	weights := a.mul(a.rowwise(kernel.Command{Op: kernel.Softmax}, biased).Donate(), a.visible(biased))
	result := ungrouped(a.matmul(weights, v))
	return result, []*value{ungrouped(scaled), ungrouped(capped), ungrouped(biased), ungrouped(weights)}
}

func standardAttention(c *call) []*value {
	kvHeads, hidden := c.Int("kv_num_heads", 0), math.Inf(-1)
	a := multiHead{call: c, q: c.splitHeads(c.float(0), c.Int("q_num_heads", 0)),
		k: c.splitHeads(c.float(1), kvHeads), v: c.splitHeads(c.float(2), kvHeads)}
	a.prepend(c.optional(4), c.optional(5))
	if mask := c.optional(3); mask != nil {
		if mask.Type == array.Bool {
			a.mask(mask, hidden)
		} else {
			a.addBias(c.cast(mask, array.Float32))
		}
		a.bias = c.padAxis(a.bias, -1, 0, max(0, a.k.Dim(2)-mask.Dim(-1)), c.Literal(float32(hidden)))
	}
	after := c.Int("right_window_size", -1)
	if c.flag("is_causal") {
		after = 0
	}
	a.maskWindow(c.optional(6), c.Int("left_window_size", -1), after)
	y, stages := a.attend(c.wants(3))
	results := []*value{c.joinHeads(y, c.in(0).Rank()), a.k, a.v}
	if mode := c.Int("qk_matmul_output_mode", 0); mode >= 0 && mode < len(stages) {
		results = append(results, stages[mode])
	}
	return results
}

// rotaryEmbedding applies RoPE to input 0. Without positions, the tables have a row for each token of each sequence.
func (c *call) rotaryEmbedding(heads int, cos, sin, positions *value) *value {
	x := c.splitHeads(c.float(0), heads)
	rotated := c.Int("rotary_embedding_dim", 0)
	if rotated == 0 {
		rotated = x.Dim(3)
	}
	if positions != nil {
		cos, sin = c.Gather(cos, 0, positions), c.Gather(sin, 0, positions)
	}
	return c.joinHeads(c.applyRoPE(x, cos, sin, rotated/2, c.flag("interleaved")), c.in(0).Rank())
}

// applyRoPE rotates the first pairs of each head. A pair's elements are adjacent if interleaved, and else that many
// apart.
func (c *call) applyRoPE(x, cos, sin *value, pairs int, interleaved bool) *value {
	cos, sin = cos.Slice(2, 0, pairs, 1).Unsqueeze(1), sin.Slice(2, 0, pairs, 1).Unsqueeze(1)
	first, second, axis := x.Slice(3, 0, pairs, 1), x.Slice(3, pairs, pairs, 1), 3
	if interleaved {
		first, second, axis = x.Slice(3, 0, pairs, 2), x.Slice(3, 1, pairs, 2), 4
	}
	y := c.Concat(axis, c.sub(c.mul(first, cos), c.mul(second, sin)).Unsqueeze(axis),
		c.add(c.mul(first, sin), c.mul(second, cos)).Unsqueeze(axis))
	y = c.Reshape(y, with(x.Shape, 3, 2*pairs)...)
	if 2*pairs == x.Dim(3) {
		return y
	}
	return c.Concat(3, y, x.Slice(3, 2*pairs, x.Dim(3)-2*pairs, 1))
}
