package ops

import (
	"math"

	"idlemesh/gpu/internal/runner/array"
	"idlemesh/gpu/internal/runner/machine"
	"idlemesh/gpu/kernel"
)

func unaryOperators() []operator {
	list := []operator{
		single("Clip", clip), single("Gelu", gelu), single("Selu", selu), single("Celu", celu),
		single("Softsign", softsign), single("Mish", mish), single("Shrink", shrink),
		single("ThresholdedRelu", thresholdedRelu),
		activation("LeakyRelu", kernel.LeakyReLU, 0.01, 0), activation("Elu", kernel.ELU, 1, 0),
		activation("HardSigmoid", kernel.HardSigmoid, 0.2, 0.5), activation("HardSwish", kernel.HardSwish, 1.0/6, 0.5),
		single("Cast", func(c *call) *value { return c.cast(c.in(0), array.Type(c.Int("to", 0))) }),
		single("CastLike", func(c *call) *value { return c.cast(c.in(0), c.in(1).Type) }),
	}
	for _, f := range append(elementaryFunctions(), unary{"Softplus", kernel.Softplus, softplus}) {
		list = append(list, single(f.name, func(c *call) *value { return c.apply(f, c.in(0).Donate()) }))
	}
	return list
}

// elementaryFunctions lists the functions that have the same name and meaning in ONNX and in PyTorch.
func elementaryFunctions() []unary {
	return []unary{
		abs, sqrt, exp, log, round, relu, tanh, sigmoid, floor, reciprocal,
		{"Neg", kernel.Neg, func(x float64) float64 { return -x }},
		{"Sign", kernel.Sign, sign}, {"Ceil", kernel.Ceil, math.Ceil},
		{"Sin", kernel.Sin, math.Sin}, {"Cos", kernel.Cos, math.Cos}, {"Erf", kernel.Erf, math.Erf},
		{"Tan", 0, math.Tan}, {"Asin", 0, math.Asin}, {"Acos", 0, math.Acos}, {"Atan", 0, math.Atan},
		{"Sinh", 0, math.Sinh}, {"Cosh", 0, math.Cosh},
		{"Asinh", 0, math.Asinh}, {"Acosh", 0, math.Acosh}, {"Atanh", 0, math.Atanh},
	}
}

// A unary is an elementwise function without parameters.
type unary struct {
	name   string
	kernel kernel.Function // zero if no kernel computes it
	host   func(float64) float64
}

var (
	abs        = unary{"Abs", kernel.Abs, math.Abs}
	sqrt       = unary{"Sqrt", kernel.Sqrt, math.Sqrt}
	exp        = unary{"Exp", kernel.Exp, math.Exp}
	log        = unary{"Log", kernel.Log, math.Log}
	round      = unary{"Round", kernel.Round, math.RoundToEven}
	floor      = unary{"Floor", kernel.Floor, math.Floor}
	reciprocal = unary{"Reciprocal", kernel.Reciprocal, func(x float64) float64 { return 1 / x }}
	tanh       = unary{"Tanh", kernel.Tanh, math.Tanh}
	relu       = unary{"Relu", kernel.Rectify, func(x float64) float64 { return max(x, 0) }}
	sigmoid    = unary{"Sigmoid", kernel.Sigmoid, func(x float64) float64 { return 1 / (1 + math.Exp(-x)) }}
)

func softplus(x float64) float64 { return max(x, 0) + math.Log1p(math.Exp(-math.Abs(x))) }

func sign(x float64) float64 {
	if x == 0 || x != x {
		return x
	}
	return math.Copysign(1, x)
}

func onDevice(x *value) bool {
	return x.Type.IsFloat() && x.IsHeavy() || machine.IsLarge(x.Type, x.Compact().Len())
}

func (c *call) apply(f unary, x *value) *value {
	if f.kernel != 0 && onDevice(x) {
		return c.Unary(f.kernel, x, 0, 0)
	}
	return c.each(x, x.Type, f.host)
}

// each applies a function on the host, and gives the result type t.
func (c *call) each(x *value, t array.Type, f func(float64) float64) *value {
	return c.Map(func(in []*array.Array) *array.Array {
		out := array.New(t, in[0].Shape...)
		for i := range out.Len() {
			out.Set(i, f(in[0].At(i)))
		}
		return out
	}, x)
}

// cast returns x in the type t. It does not round a tensor on the device (see IsHeavy) to 16 bits, because kernels
// compute in float32 anyway.
func (c *call) cast(x *value, t array.Type) *value {
	if x.Type == t || x.IsHeavy() && t.IsFloat() {
		return x.As(t)
	}
	return c.Map(func(in []*array.Array) *array.Array { return in[0].Cast(t) }, x)
}

// activation makes an operator from a kernel function with the parameters alpha and beta.
func activation(name string, f kernel.Function, alpha, beta float32) operator {
	return single(name, func(c *call) *value {
		return c.Unary(f, c.float(0).Donate(), c.Float("alpha", alpha), c.Float("beta", beta))
	})
}

func clip(c *call) *value {
	x, inf := c.in(0), float32(math.Inf(1))
	low, high := c.optional(1), c.optional(2)
	if c.opset < 11 {
		return c.clamp(x.Donate(), c.Float("min", -inf), c.Float("max", inf))
	}
	if low != nil && high != nil && low.IsStatic() && high.IsStatic() && x.Type.IsFloat() {
		return c.clamp(x.Donate(), float32(min(c.Number(low), c.Number(high))), float32(c.Number(high)))
	}
	if low != nil {
		x = c.combine(maximum, x, low)
	}
	if high != nil {
		x = c.combine(minimum, x, high)
	}
	return x
}

func (c *call) clamp(x *value, low, high float32) *value {
	if onDevice(x) {
		return c.Unary(kernel.Clip, x, low, high)
	}
	return c.each(x, x.Type, func(v float64) float64 { return min(max(v, float64(low)), float64(high)) })
}

func gelu(c *call) *value {
	if c.choice("approximate", "none", "tanh") == "tanh" {
		return c.Unary(kernel.GELUOf, c.float(0).Donate(), 0, 0)
	}
	return c.GELU(c.float(0).Donate())
}

func selu(c *call) *value {
	y := c.Unary(kernel.ELU, c.float(0), c.Float("alpha", 1.6732632), 0)
	return c.mul(y, c.like(y, float64(c.Float("gamma", 1.050701))))
}

func celu(c *call) *value {
	alpha := c.like(c.float(0), float64(c.Float("alpha", 1)))
	return c.mul(c.Unary(kernel.ELU, c.div(c.in(0), alpha), 1, 0), alpha)
}

func softsign(c *call) *value {
	x := c.float(0)
	return c.div(x, c.add(c.apply(abs, x), c.like(x, 1)))
}

func mish(c *call) *value {
	x := c.float(0)
	return c.mul(c.apply(tanh, c.Unary(kernel.Softplus, x, 0, 0).Donate()).Donate(), x)
}

func shrink(c *call) *value {
	bias, limit := float64(c.Float("bias", 0)), float64(c.Float("lambd", 0.5))
	return c.each(c.in(0), c.in(0).Type, func(x float64) float64 {
		if math.Abs(x) > limit {
			return x - bias*sign(x)
		}
		return 0
	})
}

func thresholdedRelu(c *call) *value {
	alpha := float64(c.Float("alpha", 1))
	return c.each(c.in(0), c.in(0).Type, func(x float64) float64 {
		if x > alpha {
			return x
		}
		return 0
	})
}
