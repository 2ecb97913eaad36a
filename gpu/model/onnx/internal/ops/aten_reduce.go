package ops

import (
	"math"

	"idlemesh/gpu/model/onnx/internal/array"
)

func atenReduceOperators() []operator {
	over := func(name string, reduce func(c *call, x *value, axes uint64) *value) operator {
		return single(name, func(c *call) *value { return c.reduceArg(c.operand("self"), reduce) })
	}
	logical := func(name string, reduce func(c *call, x *value, axes uint64) *value) operator {
		return single(name, func(c *call) *value { return c.reduceArg(c.convert(c.self(), array.Bool), reduce).As(c.resultType()) })
	}
	return []operator{
		over("sum", (*call).sum), over("mean", (*call).mean), over("amax", (*call).max), over("amin", (*call).min),
		logical("any", (*call).max), logical("all", (*call).min),
		{"max", extreme(maximum, true)}, {"min", extreme(minimum, false)},
		single("argmax", func(c *call) *value { return c.positionOf(true) }),
		single("argmin", func(c *call) *value { return c.positionOf(false) }),
		{"var_mean", variance}, {"var", variance},
		single("cumsum", func(c *call) *value {
			return cumSum(c.withAttributes([]*value{c.operand("self"), c.Static(array.Ints(c.dim()))}))
		}),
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
	if x.IsHeavy() {
		x = c.real(x)
	}
	return c.Reshape(reduce(c, x, c.reducedAxes(x)), c.resultShape()...).As(t)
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

func (c *call) positionOf(largest bool) *value {
	x := c.self()
	if len(c.ints("dim")) == 0 || x.Rank() == 0 {
		x = c.Reshape(x, x.Len())
	}
	return c.Reshape(c.positions(x.Move(c.dim(), -1), largest, false), c.resultShape()...)
}

func variance(c *call) []*value {
	x := c.self()
	mean, biased := c.moments(x, c.reducedAxes(x))
	n := float64(x.Len() / max(mean.Len(), 1))
	correction := c.scalarArg("correction", float64(c.Int("unbiased", 1)))
	return []*value{
		c.Reshape(c.scale(biased, n/math.Max(n-correction, 0)), c.resultShape()...), c.Reshape(mean, c.resultShape()...),
	}
}
