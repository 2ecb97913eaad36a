package ops

import (
	"math"

	"idlemesh/gpu/internal/runner/array"
	"idlemesh/gpu/kernel"
)

// atenReduceOperators returns PyTorch's reductions and its cumulative operators, such as sum, argmax and cumsum.
func atenReduceOperators() []operator {
	over := func(name string, reduce func(c *call, x *value, axes uint64) *value) operator {
		return single(name, func(c *call) *value { return c.reduceArg(c.operand("self"), reduce) })
	}
	logical := func(name string, reduce func(c *call, x *value, axes uint64) *value) operator {
		return single(name, func(c *call) *value {
			return c.reduceArg(c.convert(c.self(), array.Bool), reduce).As(c.resultType())
		})
	}
	product := func(c *call, x *value, axes uint64) *value { return c.reduce(kernel.ReduceProduct, times, 1, x, axes) }
	return append([]operator{
		single("sum", atenSum), over("prod", product), over("mean", (*call).mean),
		over("amax", (*call).max), over("amin", (*call).min),
		logical("any", (*call).max), logical("all", (*call).min),
		{"max", extreme(maximum, true)}, {"min", extreme(minimum, false)},
		single("argmax", func(c *call) *value { return c.positionOf(true) }),
		single("argmin", func(c *call) *value { return c.positionOf(false) }),
		{"var_mean", variance}, {"var", variance},
	}, alongAxis(
		single("cumsum", cumulative(func(a, b float64) float64 { return a + b }, plus.integer)),
		single("cumprod", cumulative(func(a, b float64) float64 { return a * b }, times.integer)),
		single("logcumsumexp", cumulative(logAddExp, nil)))...)
}

// atenSum counts the true elements of a mask on the device.
func atenSum(c *call) *value {
	if x := c.self(); x.Type == array.Bool && x.IsHeavy() && x.Len() <= maxExact && c.resultType() == array.Int64 {
		return c.reduceArg(c.real(x), (*call).sum).As(array.Int64)
	}
	return c.reduceArg(c.operand("self"), (*call).sum)
}

func logAddExp(a, b float64) float64 {
	if a == b && math.IsInf(a, 0) {
		return a
	}
	return max(a, b) + math.Log1p(math.Exp(-math.Abs(a-b)))
}

// cumulative makes a scan along an axis. As in PyTorch, the running total of floats is a float64.
func cumulative(float func(a, b float64) float64, integer func(a, b int64) int64) func(c *call) *value {
	return func(c *call) *value {
		x := c.operand("self").Move(c.dim(), -1)
		n := x.Dim(-1)
		return c.Eval(func(in []*array.Array) *array.Array {
			out := in[0].Clone()
			for start := 0; start < len(out.F); start += n {
				total := float64(out.F[start])
				for i := start + 1; i < start+n; i++ {
					total = float(total, float64(out.F[i]))
					out.F[i] = float32(total)
				}
			}
			for i := range out.I {
				if i%n > 0 {
					out.I[i] = out.Type.Wrap(integer(out.I[i-1], out.I[i]))
				}
			}
			return out
		}, x).Move(-1, c.dim())
	}
}

// reducedAxes returns the set in the attribute dim, or all axes if that is empty.
func (c *call) reducedAxes(x *value) uint64 {
	if x.Rank() == 0 || len(c.ints("dim")) == 0 {
		return axesFrom(x, 0)
	}
	return axisSet(x, c.ints("dim"))
}

func (c *call) reduceArg(x *value, reduce func(c *call, x *value, axes uint64) *value) *value {
	t := x.Type
	if x.IsHeavy() && t == array.Bool {
		x = c.real(x)
	}
	y := c.Reshape(reduce(c, x, c.reducedAxes(x)), c.resultShape()...)
	return c.convert(y, t)
}

// extreme makes max or min, which compare two tensors, reduce all axes, or reduce one and also return the positions.
func extreme(f binary, largest bool) func(c *call) []*value {
	return func(c *call) []*value {
		if c.optionalArg("other") != nil {
			return []*value{arithmetic(f)(c)}
		}
		reduce := (*call).min
		if largest {
			reduce = (*call).max
		}
		results := []*value{c.reduceArg(c.self(), reduce)}
		if c.wants(1) {
			results = append(results, c.positionOf(largest))
		}
		return results
	}
}

// positionOf implements PyTorch's argmax if largest is set, and otherwise its argmin.
func (c *call) positionOf(largest bool) *value {
	x := c.self()
	if len(c.ints("dim")) == 0 || x.Rank() == 0 {
		x = c.Reshape(x, x.Len())
	}
	x = x.Move(c.dim(), -1)
	if c.movesOnDevice(x) {
		return c.Reshape(c.firstExtreme(x, largest), c.resultShape()...)
	}
	if !onDevice(x) || x.Dim(-1) > maxExact {
		return c.Reshape(c.firstInOrder(x, largest), c.resultShape()...)
	}
	reduce := (*call).min
	if largest {
		reduce = (*call).max
	}
	// Both reductions propagate NaN, whose position PyTorch prefers to that of any number.
	isExtreme := x0.Combine(kernel.Equal, x1).Add(x0.Combine(kernel.NotEqual, x0))
	x = c.Dense(x)
	return c.Reshape(c.ArgMax(c.matrix(c.Express(isExtreme, x, reduce(c, x, 1<<x.Axis(-1))), -1)), c.resultShape()...)
}

func variance(c *call) []*value {
	x := c.real(c.self())
	mean, biased := c.moments(x, c.reducedAxes(x))
	n := float64(x.Len() / max(mean.Len(), 1))
	correction := c.scalarArg("correction", float64(c.Int("unbiased", 1)))
	return []*value{
		c.Reshape(c.scale(biased, n/math.Max(n-correction, 0)), c.resultShape()...), c.Reshape(mean, c.resultShape()...),
	}
}
