package ops

import (
	"math"
	"slices"

	"idlemesh/gpu/internal/runner/array"
	"idlemesh/gpu/kernel"
)

func reduceOperators() []operator {
	return []operator{
		reduction("ReduceSum", (*call).sum), reduction("ReduceMean", (*call).mean),
		reduction("ReduceMax", (*call).max), reduction("ReduceMin", (*call).min),
		reduction("ReduceSumSquare", (*call).sumOfSquares),
		reduction("ReduceProd", func(c *call, x *value, axes uint64) *value {
			return c.reduce(kernel.ReduceProduct, times, 1, x, axes)
		}),
		reduction("ReduceL1", func(c *call, x *value, axes uint64) *value { return c.sum(c.apply(abs, x), axes) }),
		reduction("ReduceL2", func(c *call, x *value, axes uint64) *value {
			return c.apply(sqrt, c.sumOfSquares(x, axes))
		}),
		reduction("ReduceLogSum", func(c *call, x *value, axes uint64) *value { return c.apply(log, c.sum(x, axes)) }),
		reduction("ReduceLogSumExp", func(c *call, x *value, axes uint64) *value {
			largest := c.clamp(c.max(x, axes), -math.MaxFloat32, math.MaxFloat32)
			return c.add(c.apply(log, c.sum(c.apply(exp, c.sub(x, largest)), axes)), largest)
		}),
		single("GlobalAveragePool", func(c *call) *value { return c.mean(c.in(0), axesFrom(c.in(0), 2)) }),
		single("GlobalMaxPool", func(c *call) *value { return c.max(c.in(0), axesFrom(c.in(0), 2)) }),
		single("ArgMax", func(c *call) *value { return c.argExtreme(true) }),
		single("ArgMin", func(c *call) *value { return c.argExtreme(false) }),
		single("CumSum", cumSum),
	}
}

// axesFrom returns the set of the axes of x from the given one on.
func axesFrom(x *value, first int) uint64 { return (1<<x.Rank() - 1) >> first << first }

// reduction makes an operator from a function that reduces a set of axes to length 1.
func reduction(name string, reduce func(c *call, x *value, axes uint64) *value) operator {
	return single(name, func(c *call) *value {
		x := c.in(0)
		axes := axisSet(x, c.list("axes", 1))
		if axes == 0 && !c.flag("noop_with_empty_axes") {
			axes = axesFrom(x, 0)
		}
		y := reduce(c, x, axes)
		for axis := range slices.Backward(x.Shape) {
			if axes>>axis&1 != 0 && c.Int("keepdims", 1) == 0 {
				y = y.At(axis, 0)
			}
		}
		return y
	})
}

func (c *call) sum(x *value, axes uint64) *value { return c.reduce(kernel.ReduceSum, plus, 0, x, axes) }

func (c *call) sumOfSquares(x *value, axes uint64) *value { return c.sum(c.mul(x, x), axes) }

func (c *call) max(x *value, axes uint64) *value {
	return c.reduce(kernel.ReduceMax, maximum, math.Inf(-1), x, axes)
}

func (c *call) min(x *value, axes uint64) *value {
	return c.reduce(kernel.ReduceMin, minimum, math.Inf(1), x, axes)
}

func (c *call) mean(x *value, axes uint64) *value {
	total := c.sum(x, axes)
	return c.div(total, c.like(x, float64(x.Len()/max(total.Len(), 1))))
}

// reduce folds a set of axes with a kernel function, or on the host with f. An empty axis gives the identity.
func (c *call) reduce(function kernel.Function, f binary, identity float64, x *value, axes uint64) *value {
	// The kernel reduces the middle one of three axes, so the reduced axes are moved next to the first of them.
	shape, first, count := slices.Clone(x.Shape), x.Rank(), 0
	for axis := range shape {
		if axes>>axis&1 != 0 {
			first = min(first, axis)
			x, shape[axis], count = x.Move(axis, first+count), 1, count+1
		}
	}
	outer, n := array.Count(x.Shape[:first]), array.Count(x.Shape[first:first+count])
	inner := array.Count(x.Shape[first+count:])
	switch {
	case n == 0:
		return c.like(x, identity).Expand(shape)
	case onDevice(x) && function == kernel.ReduceSum && n > maxTermsInOneSum:
		return c.Reshape(c.sumInBlocks(c.Reshape(x, outer, n, inner)), shape...)
	case onDevice(x):
		return c.Launch(kernel.Command{Op: kernel.Reduce, M: uint32(outer), N: uint32(n), K: uint32(inner),
			Params: [10]uint32{kernel.ReduceFunction: function}}, shape, x)
	}
	return c.Eval(func(in []*array.Array) *array.Array {
		out := array.New(in[0].Type, shape...)
		fold(out.F, in[0].F, n, inner, f.float)
		fold(out.I, in[0].I, n, inner, func(a, b int64) int64 { return out.Type.Wrap(f.integer(a, b)) })
		return out
	}, x)
}

// maxTermsInOneSum limits the error of a sum. The kernel adds each term to a running total in float32, which rounds
// away more of the term as it grows.
const maxTermsInOneSum = 1 << 20

// sumInBlocks sums over the middle one of three axes, first within blocks and then across them.
func (c *call) sumInBlocks(x *value) *value {
	const block, middle = 4096, 1 << 1
	outer, n, inner := x.Dim(0), x.Dim(1), x.Dim(2)
	count := n / block
	blocks := c.Reshape(x.Slice(1, 0, count*block, 1), outer*count, block, inner)
	partial := c.Reshape(c.sum(blocks, middle), outer, count, inner)
	total := c.sum(partial, middle)
	if rest := n % block; rest > 0 {
		tail := x.Slice(1, count*block, rest, 1)
		return c.add(total, c.sum(tail, middle))
	}
	return total
}

func fold[T any](out, in []T, n, inner int, f func(a, b T) T) {
	for i := range out {
		column := in[i/inner*n*inner+i%inner:]
		out[i] = column[0]
		for j := 1; j < n; j++ {
			out[i] = f(out[i], column[j*inner])
		}
	}
}

// positions returns the position of the largest or smallest element along the last axis.
func (c *call) positions(x *value, largest, last bool) *value {
	n, shape := x.Dim(-1), x.Shape[:x.Rank()-1]
	if onDevice(x) && largest && !last && x.Len() > 0 && n <= 1<<24 {
		return c.Reshape(c.ArgMax(c.matrix(x, -1)), shape...)
	}
	return c.Eval(func(in []*array.Array) *array.Array {
		out := array.New(array.Int64, shape...)
		for row := range out.I {
			best := in[0].At(row * n)
			for i := 1; i < n; i++ {
				if v := in[0].At(row*n + i); v == best && last || largest && v > best || !largest && v < best {
					best, out.I[row] = v, int64(i)
				}
			}
		}
		return out
	}, x)
}

func (c *call) argExtreme(largest bool) *value {
	axis := c.in(0).Axis(c.Int("axis", 0))
	y := c.positions(c.in(0).Move(axis, -1), largest, c.flag("select_last_index"))
	if c.Int("keepdims", 1) != 0 {
		y = y.Unsqueeze(axis)
	}
	return y
}

func cumSum(c *call) *value {
	axis, exclusive, reverse := c.Ints(c.in(1))[0], c.flag("exclusive"), c.flag("reverse")
	n := c.in(0).Dim(axis)
	return c.Eval(func(in []*array.Array) *array.Array {
		out := in[0].Clone()
		accumulate(out.F, n, exclusive, reverse)
		accumulate(out.I, n, exclusive, reverse)
		return out
	}, c.in(0).Move(axis, -1)).Move(-1, axis)
}

func accumulate[T float32 | int64](rows []T, n int, exclusive, reverse bool) {
	for ; len(rows) > 0; rows = rows[n:] {
		var total T
		for i := range n {
			if reverse {
				i = n - 1 - i
			}
			before := total
			total += rows[i]
			if exclusive {
				rows[i] = before
			} else {
				rows[i] = total
			}
		}
	}
}
