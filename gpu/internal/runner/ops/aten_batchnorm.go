package ops

import (
	"cmp"

	"idlemesh/gpu/internal/runner/array"
	"idlemesh/gpu/kernel"
)

// planes views a tensor as images, channels and pixels.
func (c *call) planes(x *value) *value {
	return c.Reshape(c.Dense(x), x.Dim(0), x.Dim(1), array.Count(x.Shape[2:]))
}

// channelSum returns a column with the sum, or the sum of squares, of each channel of planes. Reducing the pixels first
// needs no transposed copy.
func (c *call) channelSum(f kernel.Function, planes *value) *value {
	images, channels := planes.Dim(0), planes.Dim(1)
	command := kernel.Command{Op: kernel.Reduce, M: uint32(images * channels), N: uint32(planes.Dim(2)), K: 1,
		Params: [10]uint32{kernel.ReduceFunction: f}}
	return c.sum(c.Launch(command, []int{images, channels, 1}, planes), 1).At(0, 0)
}

// perChannel returns a vector argument as a column, or the fallback if it is omitted.
func (c *call) perChannel(name string, fallback float32) *value {
	v := cmp.Or(c.optionalArg(name), c.Literal(fallback))
	return c.Reshape(v, v.Len(), 1)
}

// inverseDeviation returns 1/sqrt(variance + eps).
func (c *call) inverseDeviation(variance kernel.Expr) kernel.Expr {
	return variance.Add(kernel.Constant(c.Float("eps", 1e-5))).Apply(kernel.Sqrt).Apply(kernel.Reciprocal)
}

// batchNormTraining returns the result, the batch's mean and inverse deviation, and the new running mean and variance.
func batchNormTraining(c *call) []*value {
	x := c.planes(c.arg("input"))
	n, momentum := float64(x.Dim(0)*x.Dim(2)), float64(c.Float("momentum", 0.1))
	mean := c.Express(x0.Div(number(n)), c.channelSum(kernel.ReduceSum, x))
	centred := c.Express(x0.Sub(x1), x, mean)
	squares := c.channelSum(kernel.ReduceSquares, centred)
	inverse := c.Express(c.inverseDeviation(x0.Div(number(n))), squares)
	y := c.Express(x0.Mul(x1).Add(x2),
		centred.Donate(), c.mul(inverse, c.perChannel("weight", 1)), c.perChannel("bias", 0))
	running := func(name string, batch *value, divisor float64) *value {
		average := x0.Mul(number(1 - momentum)).Add(x1.Mul(number(momentum / divisor)))
		return c.Express(average, c.arg(name), batch.At(1, 0))
	}
	return []*value{c.Reshape(y, c.resultShape()...), mean.At(1, 0), inverse.At(1, 0),
		running("running_mean", mean, 1), running("running_var", squares, n-1)}
}

func batchNormBackward(c *call) []*value {
	x, gradient := c.planes(c.arg("input")), c.planes(c.arg("grad_out"))
	mean, inverse := c.perChannel("save_mean", 0), c.perChannel("save_invstd", 1)
	if !c.flag("train") {
		mean, inverse = c.perChannel("running_mean", 0), c.Express(c.inverseDeviation(x0), c.perChannel("running_var", 1))
	}
	ofBias := c.channelSum(kernel.ReduceSum, gradient)
	ofWeight := c.mul(c.channelSum(kernel.ReduceSum, c.Express(x0.Mul(x1.Sub(x2)), gradient, x, mean)), inverse)
	results := []*value{nil, ofWeight.At(1, 0), ofBias.At(1, 0)}
	if !c.wants(0) {
		return results
	}
	factor, n := c.mul(inverse, c.perChannel("weight", 1)), number(float64(x.Dim(0)*x.Dim(2)))
	if c.flag("train") { // The statistics depend on the input too.
		gradient = c.Express(x0.Sub(x1.Sub(x2).Mul(x3)).Sub(x4).Mul(x5), gradient.Donate(), x.Donate(), mean,
			c.Express(x0.Mul(x1).Div(n), ofWeight, inverse), c.Express(x0.Div(n), ofBias), factor)
	} else {
		gradient = c.Express(x0.Mul(x1), gradient.Donate(), factor)
	}
	results[0] = c.Reshape(gradient, c.arg("input").Shape...)
	return results
}
