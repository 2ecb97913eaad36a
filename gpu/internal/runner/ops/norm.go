package ops

import (
	"math"
	"slices"

	"idlemesh/gpu/internal/runner/abort"
	"idlemesh/gpu/internal/runner/array"
	"idlemesh/gpu/kernel"
)

func normOperators() []operator {
	return []operator{
		single("Softmax", func(c *call) *value { return c.softmax(kernel.Softmax, c.float(0).Donate()) }),
		single("LogSoftmax", func(c *call) *value { return c.softmax(kernel.LogSoftmax, c.float(0).Donate()) }),
		single("Hardmax", hardmax), {"LayerNormalization", layerNorm},
		single("RMSNormalization", func(c *call) *value { return c.normalize(kernel.RMSNorm, c.float(0).Donate()) }),
		single("InstanceNormalization", func(c *call) *value { return c.groupNorm(c.in(0).Dim(1)) }),
		single("GroupNormalization", func(c *call) *value { return c.groupNorm(c.Int("num_groups", 1)) }),
		single("BatchNormalization", batchNorm), single("MeanVarianceNormalization", meanVarianceNorm),
		single("LpNormalization", lpNorm), single("LRN", localResponseNorm),
	}
}

// rowwise runs an in-place kernel over the last axis of x.
func (c *call) rowwise(command kernel.Command, x *value, others ...*value) *value {
	command.M, command.N = uint32(array.Count(x.Shape[:x.Rank()-1])), uint32(x.Dim(-1))
	return c.InPlace(command, x, others...)
}

func (c *call) softmaxAxis() int {
	if c.opset < 13 {
		return c.Int("axis", 1)
	}
	return c.Int("axis", -1)
}

// overSoftmaxAxis applies a function of rows. Before operator set 13, a row included all axes after the given one.
func (c *call) overSoftmaxAxis(x *value, f func(rows *value) *value) *value {
	axis := x.Axis(c.softmaxAxis())
	switch {
	case axis == x.Rank()-1:
		return f(x)
	case c.opset < 13:
		return c.Reshape(f(c.matrix(x, axis)), x.Shape...)
	}
	return f(x.Move(axis, -1)).Move(-1, axis)
}

func (c *call) softmax(op kernel.Op, x *value) *value {
	return c.overSoftmaxAxis(x, func(rows *value) *value { return c.rowwise(kernel.Command{Op: op}, rows) })
}

func hardmax(c *call) *value {
	return c.overSoftmaxAxis(c.float(0), func(rows *value) *value {
		t, shape, n := rows.Type, rows.Shape, rows.Dim(-1)
		return c.Eval(func(in []*array.Array) *array.Array {
			out := array.New(t, shape...)
			for row, i := range in[0].I {
				out.F[row*n+int(i)] = 1
			}
			return out
		}, c.positions(rows, true, false))
	})
}

func (c *call) epsilon() float32 { return c.Float("epsilon", 1e-5) }

func (c *call) normCommand(op kernel.Op) kernel.Command {
	return kernel.Command{Op: op, Params: [10]uint32{kernel.NormEpsilon: math.Float32bits(c.epsilon())}}
}

// normalize applies a norm to the axes from the attribute axis on, and then the optional weight and bias.
func (c *call) normalize(op kernel.Op, x *value) *value {
	axis, weight, bias := x.Axis(c.Int("axis", -1)), c.optional(1), c.optional(2)
	fits := func(v *value) bool { return v == nil || slices.Equal(v.Shape, x.Shape[axis:]) }
	if fits(weight) && fits(bias) {
		return c.Reshape(c.rowwise(c.normCommand(op), c.matrix(x, axis), weight, bias), x.Shape...)
	}
	y := c.Reshape(c.rowwise(c.normCommand(op), c.matrix(x.Keep(), axis)), x.Shape...)
	if weight != nil {
		y = c.mul(y.Donate(), weight)
	}
	if bias != nil {
		y = c.add(y.Donate(), bias)
	}
	return y
}

// moments returns the mean and the variance over a set of axes.
func (c *call) moments(x *value, axes uint64) (mean, variance *value) {
	mean = c.mean(x, axes)
	centred := c.sub(x, mean)
	return mean, c.mean(c.mul(centred, centred), axes)
}

func (c *call) deviation(variance *value) *value {
	return c.apply(sqrt, c.add(variance, c.like(variance, float64(c.epsilon()))))
}

func layerNorm(c *call) []*value {
	x := c.float(0)
	if !c.wants(1) && !c.wants(2) {
		return []*value{c.normalize(kernel.LayerNorm, x.Donate())}
	}
	mean, variance := c.moments(x, axesFrom(x, x.Axis(c.Int("axis", -1))))
	return []*value{c.normalize(kernel.LayerNorm, x), mean, c.div(c.like(x, 1), c.deviation(variance))}
}

func (c *call) groupNorm(groups int) *value {
	x := c.float(0)
	grouped := c.Reshape(x, x.Dim(0), groups, array.Count(x.Shape[1:])/groups)
	y := c.rowwise(c.normCommand(kernel.LayerNorm), grouped)
	if c.in(1).Len() != groups { // Operator set 18 has a weight for each group, and later ones for each channel.
		y = c.Reshape(y, x.Shape...)
	}
	return c.Reshape(c.add(c.mul(y, c.along(c.in(1), y, 1)), c.along(c.in(2), y, 1)), x.Shape...)
}

func batchNorm(c *call) *value {
	x := c.float(0)
	if c.flag("training_mode") {
		abort.Errorf("training mode is not supported; export the model after calling eval()")
	}
	command := c.normCommand(kernel.BatchNorm)
	command.M, command.N, command.K = uint32(x.Dim(0)), uint32(x.Dim(1)), uint32(array.Count(x.Shape[2:]))
	statistics := c.Concat(0, c.in(1), c.in(2), c.in(3), c.in(4))
	return c.InPlace(command, x.Donate(), c.Reshape(statistics, 4, x.Dim(1)))
}

func meanVarianceNorm(c *call) *value {
	x, axes := c.float(0), c.Attribute("axes").Ints
	if axes == nil {
		axes = []int{0, 2, 3}
	}
	mean, variance := c.moments(x, axisSet(x, axes))
	return c.div(c.sub(x, mean), c.add(c.apply(sqrt, variance), c.like(x, 1e-9)))
}

func lpNorm(c *call) *value {
	x := c.float(0)
	axes := axisSet(x, []int{c.Int("axis", -1)})
	var norm *value
	if c.Int("p", 2) == 1 {
		norm = c.sum(c.apply(abs, x), axes)
	} else {
		norm = c.apply(sqrt, c.sumOfSquares(x, axes))
	}
	return c.div(x, c.combine(maximum, norm, c.like(x, 0x1p-126))) // A zero vector stays zero.
}

func localResponseNorm(c *call) *value {
	x, size := c.float(0), c.Int("size", 1)
	squares := c.padAxis(c.mul(x, x), 1, (size-1)/2, size/2, c.like(x, 0))
	total := squares.Slice(1, 0, x.Dim(1), 1)
	for i := 1; i < size; i++ {
		total = c.add(total, squares.Slice(1, i, x.Dim(1), 1))
	}
	number := func(name string, fallback float32) *value { return c.like(x, float64(c.Float(name, fallback))) }
	base := c.add(c.mul(total, c.div(number("alpha", 1e-4), c.like(x, float64(size)))), number("bias", 1))
	return c.div(x, c.apply(exp, c.mul(c.apply(log, base), number("beta", 0.75))))
}
