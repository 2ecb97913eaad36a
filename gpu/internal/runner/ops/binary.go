package ops

import (
	"math"

	"idlemesh/gpu/internal/runner/abort"
	"idlemesh/gpu/internal/runner/array"
	"idlemesh/gpu/internal/runner/machine"
	"idlemesh/gpu/kernel"
)

func binaryOperators() []operator {
	list := []operator{single("Pow", pow), single("Mod", mod), single("BitShift", bitShift), single("PRelu", prelu),
		single("Sum", variadic(plus)), single("Min", variadic(minimum)), single("Max", variadic(maximum)),
		single("Mean", func(c *call) *value {
			return c.div(variadic(plus)(c), c.like(c.in(0), float64(len(c.inputs))))
		}),
	}
	and := binary{integer: func(a, b int64) int64 { return a & b }}
	or := binary{integer: func(a, b int64) int64 { return a | b }}
	xor := binary{integer: func(a, b int64) int64 { return a ^ b }}
	for _, o := range []struct {
		name string
		f    binary
	}{
		{"Add", plus}, {"Sub", minus}, {"Mul", times}, {"Div", over}, {"And", and}, {"Or", or}, {"Xor", xor},
		{"BitwiseAnd", and}, {"BitwiseOr", or}, {"BitwiseXor", xor},
	} {
		list = append(list, single(o.name, func(c *call) *value {
			return c.combine(o.f, c.in(0).Donate(), c.second().Donate())
		}))
	}
	return list
}

// A binary is an elementwise function of two tensors of the same type. Any of its forms may be missing.
type binary struct {
	kernel  kernel.Function
	float   func(a, b float32) float32
	integer func(a, b int64) int64
}

func sum[T float32 | int64](a, b T) T        { return a + b }
func difference[T float32 | int64](a, b T) T { return a - b }
func product[T float32 | int64](a, b T) T    { return a * b }
func quotient[T float32 | int64](a, b T) T   { return a / b }
func smaller[T float32 | int64](a, b T) T    { return min(a, b) }
func larger[T float32 | int64](a, b T) T     { return max(a, b) }

var (
	plus    = binary{kernel.Plus, sum[float32], sum[int64]}
	minus   = binary{kernel.Minus, difference[float32], difference[int64]}
	times   = binary{kernel.Times, product[float32], product[int64]}
	over    = binary{kernel.Over, quotient[float32], quotient[int64]}
	minimum = binary{kernel.Least, smaller[float32], smaller[int64]}
	maximum = binary{kernel.Most, larger[float32], larger[int64]}
)

func (c *call) add(a, b *value) *value { return c.combine(plus, a, b) }
func (c *call) sub(a, b *value) *value { return c.combine(minus, a, b) }
func (c *call) mul(a, b *value) *value { return c.combine(times, a, b) }
func (c *call) div(a, b *value) *value { return c.combine(over, a, b) }

// second returns input 1. Before operator set 7, the attribute axis could align it with a leading axis of input 0.
func (c *call) second() *value {
	b := c.in(1)
	if axis := c.Int("axis", -1); axis >= 0 {
		for b.Rank() < c.in(0).Rank()-axis {
			b = b.Unsqueeze(b.Rank())
		}
	}
	return b
}

// combine applies f to the elements of a and b, with broadcasting. It uses the device if f has a kernel, and an operand
// is there already or the result is large. Otherwise it computes on the host.
func (c *call) combine(f binary, a, b *value) *value {
	t := a.Type
	if float := t.IsFloat(); float != b.Type.IsFloat() || float && f.float == nil || !float && f.integer == nil {
		abort.Errorf("operands of types %v and %v are not supported", t, b.Type)
	}
	if f.kernel != 0 && (onDevice(a) || onDevice(b) ||
		machine.IsLarge(t, array.Count(array.Broadcast(a.Compact().Shape, b.Compact().Shape)))) {
		return c.Binary(f.kernel, a, b)
	}
	return c.Map(func(in []*array.Array) *array.Array {
		out := array.New(t, in[0].Shape...)
		for i := range out.F {
			out.F[i] = f.float(in[0].F[i], in[1].F[i])
		}
		for i := range out.I {
			out.I[i] = t.Wrap(f.integer(in[0].I[i], in[1].I[i]))
		}
		return out
	}, a, b)
}

func variadic(f binary) func(*call) *value {
	return func(c *call) *value {
		x := c.in(0)
		for i := 1; i < len(c.inputs); i++ {
			x = c.combine(f, x, c.in(i))
		}
		return x
	}
}

func pow(c *call) *value {
	x, y := c.in(0), c.second()
	if onDevice(x) && y.IsStatic() && y.Len() == 1 && y.Rank() <= x.Rank() {
		switch c.Number(y) {
		case 1:
			return x
		case 2:
			return c.Unary(kernel.Square, x.Donate(), 0, 0)
		case 3:
			return c.mul(c.Unary(kernel.Square, x, 0, 0).Donate(), x)
		case 0.5:
			return c.apply(sqrt, x.Donate())
		case -1:
			return c.Unary(kernel.Reciprocal, x.Donate(), 0, 0)
		}
	}
	return c.Map(func(in []*array.Array) *array.Array {
		out := array.New(in[0].Type, in[0].Shape...)
		for i := range out.Len() {
			out.Set(i, math.Pow(in[0].At(i), in[1].At(i)))
		}
		return out
	}, x, y)
}

func mod(c *call) *value {
	truncated := c.flag("fmod")
	return c.combine(binary{
		float: func(a, b float32) float32 { return float32(math.Mod(float64(a), float64(b))) },
		integer: func(a, b int64) int64 {
			r := a % b
			if !truncated && r != 0 && r < 0 != (b < 0) {
				r += b
			}
			return r
		},
	}, c.in(0), c.in(1))
}

func bitShift(c *call) *value {
	shift := func(a, b int64) int64 { return a << uint64(b) }
	if c.choice("direction", "LEFT", "RIGHT") == "RIGHT" {
		shift = func(a, b int64) int64 { return int64(uint64(a) >> uint64(b)) }
	}
	return c.combine(binary{integer: shift}, c.in(0), c.in(1))
}

func prelu(c *call) *value {
	x, slope := c.float(0), c.float(1)
	if c.opset < 7 && x.Rank() > 1 { // The slope had one element for each channel.
		slope = c.along(slope, x, 1)
	}
	return c.Binary(kernel.PReLU, x, slope)
}
