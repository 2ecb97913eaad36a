package ops

import (
	"math"
	"slices"

	"idlemesh/gpu/internal/runner/array"
	"idlemesh/gpu/internal/runner/graph"
	"idlemesh/gpu/internal/runner/machine"
	"idlemesh/gpu/kernel"
)

func fusedOperators() []operator {
	return []operator{
		single(graph.Attention, attention), single(graph.Linear, linear),
		single(graph.QuantizedLinear, quantizedLinear),
		single(graph.SiLU, func(c *call) *value { return c.activate(c.float(0).Donate(), kernel.FlagSiLU) }),
	}
}

// An attender holds the operands of graph.Attention, with the keys transposed.
type attender struct {
	*call
	q, k, v, mask  *value
	scale, divisor *value  // factors of the scores that are not static scalars
	alpha          float32 // product of those that are
}

// absorb moves a static scalar factor of x into alpha, and returns nil. It returns any other factor unchanged.
func (a *attender) absorb(x, factor *value, exponent float64) *value {
	if factor == nil || !factor.IsStatic() || factor.Len() != 1 || factor.Rank() > x.Rank() {
		return factor
	}
	alpha := float32(float64(a.alpha) * math.Pow(a.Number(factor), exponent))
	if alpha == 0 {
		return factor
	}
	a.alpha = alpha
	return nil
}

func attention(c *call) *value {
	a := attender{call: c, q: c.float(0), k: c.float(1), v: c.float(2), mask: c.optional(3), alpha: 1}
	if factor := a.absorb(a.q, c.optional(4), 1); factor != nil {
		a.q = c.mul(a.q, factor)
	}
	if factor := a.absorb(a.k, c.optional(5), 1); factor != nil {
		a.k = c.mul(a.k, factor)
	}
	a.scale, a.divisor = a.absorb(a.q, c.optional(6), 1), a.absorb(a.q, c.optional(7), -1)
	if !a.isRegular() {
		return a.unfused()
	}
	if a.mask == nil || !c.flag("safe") {
		return a.tiled()
	}
	return c.mul(a.tiled().Donate(), c.visible(a.mask.Compact()))
}

// visible returns 0 for each row of x that is -Inf throughout, and 1 for the others. ONNX's Softmax makes such a row
// NaN, which the exported graph then replaces with zeros, but the kernel gives it equal weights.
func (c *call) visible(x *value) *value {
	largest := c.max(x, uint64(1)<<x.Rank()>>1)
	gap := c.sub(largest, c.clamp(largest, -math.MaxFloat32, math.MaxFloat32))
	return c.clamp(c.add(gap, c.like(x, 1)), 0, 1)
}

// isRegular reports whether the node is an ordinary attention, as opposed to a subgraph that only looks like one.
func (a *attender) isRegular() bool {
	r := a.q.Rank()
	if r < 3 || a.k.Rank() != r || a.v.Rank() != r || a.scale != nil || a.divisor != nil ||
		a.q.Len() == 0 || a.k.Len() == 0 || a.q.Axis(a.softmaxAxis()) != r-1 || a.v.Dim(-2) != a.k.Dim(-1) {
		return false
	}
	scores := with(a.q.Shape, r-1, a.k.Dim(-1))
	covers := func(shape []int) bool { return slices.Equal(array.Broadcast(scores, shape), scores) }
	batchOf := func(x *value) []int { return append(slices.Clone(x.Shape[:r-2]), 1, 1) }
	return covers(batchOf(a.k)) && covers(batchOf(a.v)) && (a.mask == nil || covers(a.mask.Shape))
}

func (a *attender) unfused() *value {
	scores := a.affine(a.q, a.k, nil, a.alpha)
	if a.scale != nil {
		scores = a.mul(scores, a.scale)
	}
	if a.divisor != nil {
		scores = a.div(scores, a.divisor)
	}
	if a.mask != nil {
		scores = a.add(scores, a.mask)
	}
	return a.matmul(a.overSoftmaxAxis(scores, func(rows *value) *value {
		weights := a.rowwise(kernel.Command{Op: kernel.Softmax}, rows)
		if a.flag("safe") {
			return a.mul(weights.Donate(), a.visible(rows))
		}
		return weights
	}), a.v)
}

// expand broadcasts keys or values over the batch axes of the queries.
func (a *attender) expand(x *value) *value {
	r := a.q.Rank()
	return x.Expand(slices.Concat(a.q.Shape[:r-2], x.Shape[r-2:]))
}

// tiled computes the scores a few heads or rows at a time, so that they never exist in full.
func (a *attender) tiled() *value {
	r := a.q.Rank()
	out, mask := a.Empty(a.q.Type, with(a.q.Shape, r-1, a.v.Dim(-1))...), a.mask
	if mask != nil {
		mask = mask.Expand(with(a.q.Shape, r-1, a.k.Dim(-1)))
	}
	a.tile(0, out, a.Matrix(a.q), a.expand(a.Matrix(a.k)), a.expand(a.Matrix(a.v)), mask)
	return out
}

// Heads that are interleaved in memory take two matmuls for each sequence, and a short sequence cannot fill a GPU. From
// these sizes on, it is better to copy the operands and multiply all sequences at once.
const minStackedSequences, minStackedQueries = 4, 16

// tile splits the given axis, and the axes after it if necessary, until the scores of a part fit in a tile.
func (a *attender) tile(axis int, out, q, k, v, mask *value) {
	rowAxis := q.Rank() - 2
	scores := k.Dim(-1)
	for _, d := range q.Shape[:rowAxis+1] {
		scores = min(scores*d, math.MaxInt32)
	}
	most := a.TileLen()
	if sequence := scores / q.Dim(0); !a.GPU && mask != nil && sequence >= most/4 {
		most = min(most, sequence) // The padding mask of one sequence is a row, which a CPU adds in the pass of the softmax.
	}
	if scores <= most || axis > rowAxis {
		mark := a.Mark()
		if a.GPU && array.Count(q.Shape[:rowAxis-1]) >= minStackedSequences && q.Dim(-2) >= minStackedQueries {
			q, k, v = a.Stack(q), a.Stack(k), a.Stack(v)
		}
		s := a.MatMul(q, k, machine.Epilogue{Alpha: a.alpha})
		if mask != nil {
			s = a.add(s.Donate(), mask)
		}
		a.MatMulInto(out, a.rowwise(kernel.Command{Op: kernel.Softmax}, s.Donate()), v, machine.Epilogue{})
		a.Collect(mark)
		return
	}
	n := q.Dim(axis)
	size := ceilDiv(n, ceilDiv(n, max(1, most/(scores/n))))
	for at := 0; at < n; at += size {
		part := func(x *value, split bool) *value {
			if !split {
				return x
			}
			return x.Slice(axis, at, min(size, n-at), 1)
		}
		a.tile(axis+1, part(out, true), part(q, true), part(k, axis < rowAxis), part(v, axis < rowAxis),
			part(mask, mask != nil))
	}
}
