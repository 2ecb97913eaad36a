package ops

import (
	"math"
	"slices"

	"idlemesh/gpu/internal/runner/abort"
	"idlemesh/gpu/internal/runner/array"
	"idlemesh/gpu/internal/runner/machine"
)

// Apart from quantizedLinear, quantized operators compute with integers held as float32. That is exact below 2^24.
func quantizeOperators() []operator {
	return []operator{
		single("QuantizeLinear", func(c *call) *value { return c.quantize(c.in(0), 1, c.quantizedAxis()) }),
		single("DequantizeLinear", func(c *call) *value { return c.dequantize(0, c.quantizedAxis()) }),
		{"DynamicQuantizeLinear", dynamicQuantize},
		single("MatMulInteger", func(c *call) *value {
			return c.matmul(c.centred(0, 2, -2), c.centred(1, 3, -1)).As(array.Int32)
		}),
		single("ConvInteger", func(c *call) *value {
			return c.convolve(c.centred(0, 2, 1), c.centred(1, 3, 0), nil).As(array.Int32)
		}),
		single("QLinearMatMul", func(c *call) *value {
			return c.quantize(c.matmul(c.dequantize(0, -2), c.dequantize(3, -1)), 6, -1)
		}),
		single("QLinearConv", qlinearConv),
	}
}

func (c *call) quantizedAxis() int {
	if c.flag("block_size") {
		abort.Errorf("blocked quantization is not supported")
	}
	return c.Int("axis", 1)
}

// parameter returns a scale or a zero point as floats that broadcast along an axis of x.
func (c *call) parameter(i int, x *value, axis int) *value {
	v := c.cast(c.in(i), array.Float32)
	if v.Rank() > 1 {
		return v
	}
	return c.along(v, x, axis)
}

// centred returns an input as floats, minus the optional zero point in another input.
func (c *call) centred(input, zero, axis int) *value {
	x := c.cast(c.in(input), array.Float32)
	if c.optional(zero) == nil {
		return x
	}
	return c.sub(x, c.parameter(zero, x, axis))
}

// dequantize converts an input that is followed by its scale and its zero point.
func (c *call) dequantize(input, axis int) *value {
	x := c.centred(input, input+2, axis)
	return c.mul(x, c.parameter(input+1, x, axis)).As(c.in(input + 1).Type)
}

// saturate rounds x, adds a zero point and clamps the result to an integer type of at most 16 bits.
func (c *call) saturate(x, zero *value, t array.Type) *value {
	if t.IsFloat() || t.Size() != 1 && t.Size() != 2 {
		abort.Errorf("quantization to %v is not supported", t)
	}
	levels, low := float32(int(1)<<(8*t.Size())), float32(0)
	if t.Wrap(-1) < 0 {
		low = -levels / 2
	}
	return c.clamp(c.add(c.apply(round, x.Donate()), zero).Donate(), low, low+levels-1).As(t)
}

// quantize converts x with the scale in the given input and the optional zero point after it.
func (c *call) quantize(x *value, scale, axis int) *value {
	x = c.cast(x, array.Float32)
	zero, t := c.like(x, 0), array.Type(c.Int("output_dtype", int(array.Uint8)))
	if v := c.optional(scale + 1); v != nil {
		zero, t = c.parameter(scale+1, x, axis), v.Type
	}
	return c.saturate(c.div(x, c.parameter(scale, x, axis)), zero, t)
}

// quantization returns the scale and the zero point that map the range of x, widened to include 0, to uint8.
func (c *call) quantization(x *value) (scale, zero *value) {
	// Reducing the rows first lets the device work on them in parallel.
	last, all, inf := uint64(1)<<x.Rank()>>1, axesFrom(x, 0), float32(math.Inf(1))
	low := c.Reshape(c.clamp(c.min(c.min(x, last), all), -inf, 0))
	high := c.Reshape(c.clamp(c.max(c.max(x, last), all), 0, inf))
	scale = c.clamp(c.div(c.sub(high, low), c.Literal(255)), 0x1p-126, inf)
	return scale, c.saturate(c.div(c.sub(c.Literal(0), low), scale), c.Literal(0), array.Uint8)
}

func (c *call) toUint8(x, scale, zero *value) *value {
	return c.saturate(c.div(x, scale), c.cast(zero, x.Type), array.Uint8)
}

func dynamicQuantize(c *call) []*value {
	scale, zero := c.quantization(c.float(0))
	if slices.Contains(c.dying, c.Out[0]) { // Fused layers quantize the input themselves.
		return []*value{nil, scale, zero}
	}
	return []*value{c.toUint8(c.in(0), scale, zero), scale, zero}
}

func quantizedLinear(c *call) *value {
	x, scale, zero := c.float(0), c.float(1), c.in(2)
	l := machine.QuantizedLayer{Weights: c.in(3), Scale: c.float(4), Zero: c.optional(5), Bias: c.optional(6)}
	if c.SuitsInt8(x, l) {
		return c.Int8Linear(x, scale, zero, l)
	}
	inputs := []*value{c.toUint8(x, scale, zero), l.Weights, scale, l.Scale, zero, l.Zero, l.Bias}
	return scaledIntegerMatMul(c.withAttributes(inputs))
}

func qlinearConv(c *call) *value {
	bias := c.optional(8)
	if bias != nil {
		bias = c.cast(bias, array.Float32)
	}
	y := c.convolve(c.centred(0, 2, 1), c.centred(3, 5, 0), bias)
	return c.quantize(c.mul(y, c.mul(c.parameter(1, y, 1), c.parameter(4, y, 1))), 6, 1)
}

// scaledIntegerMatMul takes two integer matrices, their scales, their optional zero points and an optional bias.
func scaledIntegerMatMul(c *call) *value {
	y := c.matmul(c.centred(0, 4, -2), c.centred(1, 5, -1))
	return c.plusInput(c.mul(y.Donate(), c.mul(c.float(2), c.float(3))).Donate(), 6)
}
