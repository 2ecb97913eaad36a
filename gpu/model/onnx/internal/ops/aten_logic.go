package ops

import (
	"math"

	"idlemesh/gpu/kernel"
	"idlemesh/gpu/model/onnx/internal/abort"
	"idlemesh/gpu/model/onnx/internal/array"
)

func atenLogicOperators() []operator {
	relation := func(name string, f kernel.Function, left, right string) operator {
		return single(name, func(c *call) *value { return c.compare(f, c.arg(left).Donate(), c.arg(right).Donate()) })
	}
	list := []operator{
		relation("lt", kernel.Less, "self", "other"), relation("le", kernel.LessOrEqual, "self", "other"),
		relation("gt", kernel.Less, "other", "self"), relation("ge", kernel.LessOrEqual, "other", "self"),
		relation("eq", kernel.Equal, "self", "other"), relation("ne", kernel.NotEqual, "self", "other"),
		relation("isnan", kernel.NotEqual, "self", "self"),
		single("isinf", func(c *call) *value {
			return c.compare(kernel.Less, c.Literal(math.MaxFloat32), c.apply(abs, c.real(c.self())))
		}),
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
			single(prefix+"and", func(c *call) *value { return c.logic(times, truth(c, "self"), truth(c, "other")) }),
			single(prefix+"or", func(c *call) *value { return c.logic(maximum, truth(c, "self"), truth(c, "other")) }),
			single(prefix+"xor", func(c *call) *value { return c.compare(kernel.NotEqual, truth(c, "self"), truth(c, "other")) }))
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

func (c *call) not(x *value) *value {
	if x.IsHeavy() {
		return c.Unary(kernel.HardSigmoid, c.real(x), -1, 1).As(array.Bool)
	}
	return c.combine(minus, c.Scalar(array.Bool, 1), x)
}

// compare applies one of the expression kernel's comparisons. Integers on the host are compared exactly.
func (c *call) compare(f kernel.Function, a, b *value) *value {
	switch {
	case a.IsHeavy() || b.IsHeavy():
		return c.Express(x0.Combine(f, x1), a, b).As(array.Bool)
	case f == kernel.NotEqual:
		return c.not(c.compare(kernel.Equal, a, b))
	case a.Type.IsFloat() || b.Type.IsFloat():
		a, b = c.real(a), c.real(b)
	}
	return comparison("", f != kernel.Equal, f != kernel.Less, false).run(c.withAttributes([]*value{a, b}))[0]
}

// choose is like where, but stays on the device. It also makes floats there, since kernels are their usual readers.
func (c *call) choose(condition, yes, no *value) *value {
	isLong := yes.Type.IsFloat() && condition.Len() >= longLen
	if !isLong && !condition.IsHeavy() && !yes.IsHeavy() && !no.IsHeavy() {
		return c.where(condition, yes, no)
	}
	return c.Express(x0.Select(x1, x2), condition, yes, no).As(yes.Type)
}
