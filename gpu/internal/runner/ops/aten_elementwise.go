package ops

import (
	"cmp"
	"math"
	"slices"
	"strings"

	"idlemesh/gpu/internal/runner/abort"
	"idlemesh/gpu/internal/runner/array"
	"idlemesh/gpu/kernel"
)

func atenElementwiseOperators() []operator {
	list := []operator{
		single("add", scaledSum(plus)), single("sub", scaledSum(minus)), single("div", atenDiv), single("pow", atenPow),
		single("mul", arithmetic(times)), single("minimum", arithmetic(minimum)), single("maximum", arithmetic(maximum)),
		single("remainder", func(c *call) *value {
			a, b := c.operands()
			return c.remainder(a, b)
		}),
		single("fmod", func(c *call) *value {
			a, b := c.operands()
			return mod(c.withAttributes([]*value{a, b}, intsAttribute("fmod", 1)))
		}),
		single("clamp", atenClamp), single("lerp", lerp),
		single("addcmul", addScaled(times)), single("addcdiv", addScaled(over)),
		single("atan2", onHostInFloat64(math.Atan2)), single("copysign", onHostInFloat64(math.Copysign)),
		single("hypot", onHostInFloat64(math.Hypot)),
		single("where", func(c *call) *value {
			a, b := c.operands()
			return c.choose(c.arg("condition"), a.Donate(), b.Donate())
		}),
		single("masked_fill", func(c *call) *value { return c.choose(c.arg("mask"), c.operand("value"), c.self().Donate()) }),
		single("rsqrt", func(c *call) *value {
			return c.apply(reciprocal, c.apply(sqrt, c.real(c.self()).Donate()).Donate())
		}),
		single("log1p", func(c *call) *value {
			x := c.real(c.self())
			return c.nearZero(x, -1.0/2, 1.0/3, c.apply(log, c.add(x, c.Literal(1)).Donate()))
		}),
		single("expm1", func(c *call) *value {
			x := c.real(c.self())
			return c.nearZero(x, 1.0/2, 1.0/6, c.sub(c.apply(exp, x), c.Literal(1)))
		}),
		single("silu", func(c *call) *value { return c.Unary(kernel.SwishOf, c.self().Donate(), 0, 0) }),
		single("gelu", atenGELU), single("gelu_backward", geluBackward),
		single("silu_backward", func(c *call) *value {
			s, one := x1.Apply(kernel.Sigmoid), number(1)
			return c.backward("self", one.Sub(s).Mul(x1).Add(one).Mul(s).Mul(x0))
		}),
		single("tanh_backward", func(c *call) *value { return c.backward("output", number(1).Sub(x1.Mul(x1)).Mul(x0)) }),
		single("sigmoid_backward", func(c *call) *value { return c.backward("output", number(1).Sub(x1).Mul(x1).Mul(x0)) }),
		single("threshold_backward", func(c *call) *value {
			return c.backward("self", x1.Combine(kernel.LessOrEqual, number(c.scalarArg("threshold", 0))).Select(number(0), x0))
		}),
		single("rand", uniform), single("rand_like", uniform), single("randn", normal), single("randn_like", normal),
		single("randint", randomInteger), single("randint_like", randomInteger), single("bernoulli", bernoulli),
		{"native_dropout", nativeDropout},
	}
	for _, f := range append(elementaryFunctions(), hostFunctions()...) {
		list = append(list, single(strings.ToLower(f.name), func(c *call) *value {
			if c.Int("decimals", 0) != 0 {
				abort.Errorf("rounding to decimals is not supported")
			}
			return c.elementary(f, c.operand("self"))
		}))
	}
	return slices.Concat(list, atenLogicOperators())
}

// operand returns an argument in the type of the result.
func (c *call) operand(name string) *value { return c.convert(c.arg(name), c.resultType()) }

func (c *call) operands() (self, other *value) { return c.operand("self"), c.operand("other") }

// calculate applies f to the elements of a and b, with broadcasting. It uses the device in two more cases than combine:
// for boolean masks that are there already, and for large outer products.
func (c *call) calculate(f binary, a, b *value) *value {
	if a.Type == array.Bool && (a.IsHeavy() || b.IsHeavy()) {
		return c.convert(c.combine(f, c.real(a), c.real(b)), array.Bool)
	}
	if a.Type.IsFloat() && f.kernel == kernel.Times && isOuterProduct(a, b, longLen) {
		return c.Binary(f.kernel, a, b)
	}
	return c.combine(f, a, b)
}

func arithmetic(f binary) func(c *call) *value {
	return func(c *call) *value {
		a, b := c.operands()
		return c.calculate(f, a.Donate(), b.Donate())
	}
}

// scaledSum makes add or sub, which compute f(self, alpha·other).
func scaledSum(f binary) func(c *call) *value {
	return func(c *call) *value {
		a, b := c.operands()
		switch alpha := c.scalarArg("alpha", 1); {
		case alpha != 1 && onDevice(b):
			return c.Express(x0.Combine(f.kernel, x1.Mul(number(alpha))), a.Donate(), b.Donate())
		case alpha != 1:
			b = c.calculate(times, b, c.operand("alpha"))
		}
		return c.calculate(f, a.Donate(), b.Donate())
	}
}

// lerp interpolates from the nearer end, as PyTorch does, so that a weight of 1 gives exactly the end.
func lerp(c *call) *value {
	isFar := number(0.5).Combine(kernel.LessOrEqual, x2.Apply(kernel.Abs))
	return c.Express(isFar.Select(x1, x0).Add(x2.Sub(isFar).Mul(x1.Sub(x0))),
		c.operand("self").Donate(), c.operand("end").Donate(), c.operand("weight"))
}

// addScaled makes addcmul or addcdiv, which compute self + f(value·tensor1, tensor2).
func addScaled(f binary) func(c *call) *value {
	return func(c *call) *value {
		x, a, b := c.operand("self"), c.operand("tensor1"), c.operand("tensor2")
		if !x.Type.IsFloat() {
			return c.add(x, c.combine(f, c.mul(a, c.operand("value")), b))
		}
		term := x1.Mul(number(c.scalarArg("value", 1))).Combine(f.kernel, x2)
		return c.Express(x0.Add(term), x.Donate(), a.Donate(), b.Donate())
	}
}

// elementary applies one of elementaryFunctions, with PyTorch's results where the kernel's differ.
func (c *call) elementary(f unary, x *value) *value {
	switch {
	case !x.Type.IsFloat():
		return c.elementaryOfIntegers(f, x)
	case f.kernel == kernel.Rectify: // The kernel's ReLU turns NaN into zero.
		return c.clamp(x.Donate(), 0, float32(math.Inf(1)))
	case f.kernel == kernel.Sign: // The sign of NaN is zero.
		return c.Express(x0.Combine(kernel.Equal, x0).Select(x0.Apply(kernel.Sign), number(0)), x.Donate())
	case (f.kernel == kernel.Sin || f.kernel == kernel.Cos) && onDevice(x):
		return c.Periodic(f.kernel, f.host, x)
	}
	return c.apply(f, x.Donate())
}

// elementaryOfIntegers avoids float64, which would round large integers.
func (c *call) elementaryOfIntegers(f unary, x *value) *value {
	zero := c.like(x, 0)
	switch f.kernel {
	case kernel.Neg:
		return c.sub(zero, x)
	case kernel.Abs:
		return c.combine(maximum, x, c.sub(zero, x))
	case kernel.Rectify:
		return c.combine(maximum, x, zero)
	case kernel.Floor, kernel.Ceil, kernel.Round:
		return x
	}
	return c.apply(f, x)
}

func atenDiv(c *call) *value {
	a, b := c.operands()
	mode := c.choice("rounding_mode", "", "floor", "trunc")
	switch {
	case mode == "" || mode == "trunc" && !a.Type.IsFloat():
		return c.div(a, b)
	case mode == "floor" && a.Type.IsFloat():
		return c.combine(binary{float: floorDivide}, a, b)
	case mode == "floor":
		return c.div(c.sub(a, c.remainder(a, b)), b)
	}
	return c.each(c.div(a, b), a.Type, math.Trunc)
}

// remainder returns a modulo b with the sign of b. It runs on the host, because a - b·floor(a/b) is not exact.
func (c *call) remainder(a, b *value) *value {
	if !a.Type.IsFloat() {
		return mod(c.withAttributes([]*value{a, b}))
	}
	return c.combine(binary{float: func(a, b float32) float32 {
		r := float32(math.Mod(float64(a), float64(b)))
		if r != 0 && r < 0 != (b < 0) {
			r += b
		}
		return r
	}}, a, b)
}

// nearZero returns x + p·x² + q·x³ for small x, at which the general formula loses its precision.
func (c *call) nearZero(x *value, p, q float64, general *value) *value {
	series := c.mul(c.add(c.mul(c.add(c.scale(x, q), c.Literal(float32(p))), x), c.Literal(1)), x)
	return c.choose(c.compare(kernel.Less, c.apply(abs, x), c.Literal(0.02)), series, general)
}

func atenPow(c *call) *value {
	x, y := c.operand("self"), c.operand("exponent")
	if !x.Type.IsFloat() {
		return c.combine(binary{integer: integerPower}, x, y)
	}
	if onDevice(x) && y.IsStatic() && y.Len() == 1 {
		switch p := c.Number(y); {
		case p == 0:
			return c.filled(x.Type, 1, c.resultShape())
		case p == -2 || p == 4:
			square := c.mul(x, x)
			if p < 0 {
				return c.apply(reciprocal, square.Donate())
			}
			return c.mul(square, square)
		case p == -0.5:
			return c.apply(reciprocal, c.apply(sqrt, x).Donate())
		case p != math.Trunc(p) && p != 0.5: // A negative base gives NaN either way.
			return c.apply(exp, c.scale(c.apply(log, x), p).Donate())
		}
	}
	return pow(c.withAttributes([]*value{x, y}))
}

func atenClamp(c *call) *value {
	x := c.operand("self")
	if c.optionalArg("min") != nil {
		x = c.calculate(maximum, x, c.operand("min"))
	}
	if c.optionalArg("max") != nil {
		x = c.calculate(minimum, x, c.operand("max"))
	}
	return x
}

// backward evaluates an expression of the argument grad_output and of a tensor that the forward pass has saved.
func (c *call) backward(saved string, e kernel.Expr) *value {
	return c.Express(e, c.arg("grad_output").Donate(), c.arg(saved).Donate())
}

// twiceNormalCDF returns 2·Φ(x).
func twiceNormalCDF(x kernel.Expr) kernel.Expr {
	return x.Mul(number(1 / math.Sqrt2)).Apply(kernel.Erf).Add(number(1))
}

func atenGELU(c *call) *value {
	if c.choice("approximate", "none", "tanh") == "tanh" {
		return gelu(c)
	}
	return c.Express(twiceNormalCDF(x0).Mul(number(0.5)).Mul(x0), c.self().Donate())
}

func geluBackward(c *call) *value {
	x := c.self()
	if c.choice("approximate", "none", "tanh") == "tanh" {
		command := kernel.Command{
			Op: kernel.UnaryBack, M: 1, N: uint32(x.Len()),
			Params: [10]uint32{kernel.UnaryFunction: kernel.GELUOf},
		}
		return c.InPlace(command, x.Donate(), c.arg("grad_output").Expand(x.Shape))
	}
	// The derivative is Φ(x) + x·φ(x). One half is an operand, because the program has no room for a fifth constant.
	twiceDensity := x1.Mul(x1).Mul(number(-0.5)).Apply(kernel.Exp).Mul(number(math.Sqrt2 / math.SqrtPi))
	return c.Express(twiceNormalCDF(x1).Add(twiceDensity.Mul(x1)).Mul(x2).Mul(x0),
		c.arg("grad_output").Donate(), c.self().Donate(), c.Literal(0.5))
}

func uniform(c *call) *value { return c.random(kernel.Uniform) }

func normal(c *call) *value { return c.random(kernel.Normal) }

func randomInteger(c *call) *value {
	if c.optionalArg("high") != nil {
		abort.Errorf("the limit must be a Python integer, not a tensor")
	}
	low, high := c.Int("low", 0), c.Int("high", 1)
	x := c.clamp(c.apply(floor, c.scale(uniform(c), float64(high-low)).Donate()).Donate(), 0, float32(high-low-1))
	return c.add(x, c.Literal(float32(low))).As(c.resultType())
}

func bernoulli(c *call) *value {
	p := c.optionalArg("p")
	if p == nil && c.Attribute("p").Floats != nil {
		p = c.Literal(c.Float("p", 0))
	}
	return c.compare(kernel.Less, uniform(c).Donate(), cmp.Or(p, c.self())).As(c.resultType())
}

func nativeDropout(c *call) []*value {
	x, keep := c.arg("input"), 1-float64(c.Float("p", 0))
	if c.Int("train", 1) == 0 {
		keep = 1
	}
	mask := c.compare(kernel.Less, uniform(c).Donate(), c.Literal(float32(keep)))
	factor := number(1 / max(keep, math.SmallestNonzeroFloat32*(1<<24)))
	return []*value{c.Express(x0.Mul(x1).Mul(factor), x.Donate(), mask), mask}
}
