package ops

import (
	"math"

	"idlemesh/gpu/kernel"
	"idlemesh/gpu/model/onnx/internal/abort"
	"idlemesh/gpu/model/onnx/internal/array"
)

// No kernel compares or selects, so the functions here build both from exact arithmetic.

func atenLogicOperators() []operator {
	relation := func(name string, holds func(c *call, a, b *value) *value) operator {
		return single(name, func(c *call) *value { return holds(c, c.self(), c.arg("other")) })
	}
	atLeast := func(c *call, a, b *value) *value { return c.and(c.not(c.greater(b, a)), c.areNumbers(a, b)) }
	list := []operator{
		relation("gt", (*call).greater), relation("ge", atLeast), relation("eq", (*call).equal),
		relation("lt", func(c *call, a, b *value) *value { return c.greater(b, a) }),
		relation("le", func(c *call, a, b *value) *value { return atLeast(c, b, a) }),
		relation("ne", func(c *call, a, b *value) *value { return c.not(c.equal(a, b)) }),
		single("isinf", func(c *call) *value { return c.greater(c.apply(abs, c.real(c.self())), c.Literal(math.MaxFloat32)) }),
	}
	for _, prefix := range []string{"logical_", "bitwise_"} {
		truth := func(c *call, name string) *value {
			if c.resultType() != array.Bool {
				abort.Errorf("only booleans are supported, not %v", c.resultType())
			}
			return c.operand(name)
		}
		list = append(list,
			single(prefix+"not", func(c *call) *value { return c.not(truth(c, "self")) }),
			single(prefix+"and", func(c *call) *value { return c.and(truth(c, "self"), truth(c, "other")) }),
			single(prefix+"or", func(c *call) *value { return c.logic(maximum, truth(c, "self"), truth(c, "other")) }),
			single(prefix+"xor", func(c *call) *value { return c.not(c.equal(truth(c, "self"), truth(c, "other"))) }))
	}
	return list
}

// logic applies a function that maps 0 and 1 to 0 or 1.
func (c *call) logic(f binary, a, b *value) *value {
	if a.IsHeavy() || b.IsHeavy() {
		return c.combine(f, c.real(a), c.real(b)).As(array.Bool)
	}
	return c.combine(f, a, b)
}

func (c *call) and(a, b *value) *value { return c.logic(times, a, b) }

func (c *call) not(x *value) *value {
	if x.IsHeavy() {
		return c.Unary(kernel.HardSigmoid, c.real(x), -1, 1).As(array.Bool)
	}
	return c.combine(minus, c.Scalar(array.Bool, 1), x)
}

// greater returns a > b, which is false if either is NaN.
func (c *call) greater(a, b *value) *value {
	if !a.IsHeavy() && !b.IsHeavy() {
		if a.Type.IsFloat() || b.Type.IsFloat() {
			a, b = c.real(a), c.real(b)
		}
		return comparison("", false, false, true).run(c.withAttributes([]*value{a, b}))[0]
	}
	// Truncate turns NaN into 0, also the difference of two equal infinities.
	positive := c.Unary(kernel.Rectify, c.Binary(kernel.Minus, c.real(a), c.real(b)).Donate(), 0, 0)
	return c.Truncate(c.Unary(kernel.Sign, positive.Donate(), 0, 0)).As(array.Bool)
}

func (c *call) isNumber(x *value) *value {
	if !x.Type.IsFloat() {
		return c.Scalar(array.Bool, 1).Expand(x.Shape)
	}
	return c.greater(c.apply(abs, x), c.Literal(-1))
}

func (c *call) areNumbers(a, b *value) *value { return c.and(c.isNumber(a), c.isNumber(b)) }

func (c *call) equal(a, b *value) *value {
	return c.and(c.not(c.logic(maximum, c.greater(a, b), c.greater(b, a))), c.areNumbers(a, b))
}

// choose is like where, but stays on the device. A NaN or an infinity that is not chosen does not reach the result, because
// the kernel's PReLU, a < 0 ? a·b : a, ignores b for a = 0.
func (c *call) choose(condition, yes, no *value) *value {
	if !condition.IsHeavy() && !yes.IsHeavy() && !no.IsHeavy() {
		return c.where(condition, yes, no)
	}
	mask := c.real(condition)
	minusYes := c.Binary(kernel.PReLU, c.Unary(kernel.Neg, mask, 0, 0), c.real(yes))
	minusNo := c.Binary(kernel.PReLU, c.Binary(kernel.Minus, mask, c.Literal(1)), c.real(no))
	// Subtracting from zero gives +0 where the sum is zero, which a negation would not.
	return c.Binary(kernel.Minus, c.Literal(0), c.Binary(kernel.Plus, minusYes.Donate(), minusNo.Donate())).As(yes.Type)
}
