package ops

import (
	"math"

	"idlemesh/gpu/internal/runner/array"
	"idlemesh/gpu/kernel"
)

// The device stores a 16-bit tensor as float32, and the operator Round gives its elements the values of their type. The
// programs for float16 use Veltkamp's splitting: for c = x·(2^k + 1), the number c - (c - x) is x without its last k
// bits, rounded to nearest with ties to even.

// roundToType implements the operator Round.
func roundToType(c *call) *value {
	var programs []kernel.Expr
	var onHost array.Type
	switch c.choice("format", "bfloat16", "float16", "float16_wide") {
	case "bfloat16":
		programs, onHost = []kernel.Expr{toBFloat16()}, array.BFloat16
	case "float16":
		programs, onHost = []kernel.Expr{toFloat16Subnormal(), toFloat16Precision(65520)}, array.Float16
	default:
		programs = []kernel.Expr{toFloat16Precision(0x1p114)}
	}
	x, inPlace := c.real(c.self()), c.flag("in_place")
	if !inPlace && !onDevice(x) && onHost != 0 {
		return c.Map(func(in []*array.Array) *array.Array { return in[0].Cast(onHost).Cast(array.Float32) }, x)
	}
	for _, program := range programs {
		if inPlace {
			c.Overwrite(x, program)
		} else {
			x = c.Express(program, x.Donate())
		}
	}
	return x
}

// toBFloat16 cannot split x, because the product would overflow. It rounds x - x/2^16 once instead, which rounds x/2^16
// to the last bit of x, also if x is subnormal. Adding x·0 gives a result of zero its sign.
func toBFloat16() kernel.Expr {
	isFinite := x0.Sub(x0).Combine(kernel.Equal, number(0))
	rounded := x0.Mul(number(1 - 0x1p-16)).Sub(x0).Mul(number(-0x1p16))
	return isFinite.Select(rounded.Add(x0.Mul(number(0))), x0)
}

// toFloat16Precision rounds to 11 significant bits, and turns magnitudes from a limit on into infinities.
func toFloat16Precision(limit float64) kernel.Expr {
	isFinite := x0.Apply(kernel.Abs).Combine(kernel.Less, number(limit))
	return isFinite.Select(highPart(x0.Mul(number(0x1p13+1)), x0), x0.Mul(number(math.Inf(1))))
}

// toFloat16Subnormal rounds magnitudes below 2^-14 to multiples of 2^-24, which is the last bit of one half.
func toFloat16Subnormal() kernel.Expr {
	magnitude, half := x0.Apply(kernel.Abs), number(0.5)
	rounded := magnitude.Add(half).Sub(half).Mul(x0.Apply(kernel.Sign))
	return x0.Select(magnitude.Combine(kernel.Less, number(0x1p-14)).Select(rounded, x0), x0)
}

// highPart returns split - (split - x), and evaluates split only once.
func highPart(split, x kernel.Expr) kernel.Expr {
	return split.Sub(kernel.Expr([]byte{kernel.OpDup}).Sub(x))
}
