package ops

import (
	"math"

	"idlemesh/gpu/internal/runner/array"
)

func logicOperators() []operator {
	return []operator{
		comparison("Equal", false, true, false), comparison("Less", true, false, false),
		comparison("LessOrEqual", true, true, false), comparison("Greater", false, false, true),
		comparison("GreaterOrEqual", false, true, true),
		single("Not", func(c *call) *value { return c.test(func(x float64) bool { return x == 0 }) }),
		single("IsNaN", func(c *call) *value { return c.test(math.IsNaN) }),
		single("IsInf", func(c *call) *value {
			negative, positive := c.Int("detect_negative", 1) != 0, c.Int("detect_positive", 1) != 0
			return c.test(func(x float64) bool { return negative && math.IsInf(x, -1) || positive && math.IsInf(x, 1) })
		}),
		single("BitwiseNot", func(c *call) *value { return c.sub(c.like(c.in(0), -1), c.in(0)) }),
		single("Where", func(c *call) *value { return c.where(c.in(0), c.in(1), c.in(2)) }),
	}
}

// comparison makes an operator from its results for a < b, a = b and a > b.
func comparison(name string, less, equal, greater bool) operator {
	return single(name, func(c *call) *value {
		return c.Map(func(in []*array.Array) *array.Array {
			out := array.New(array.Bool, in[0].Shape...)
			compare(out.I, in[0].F, in[1].F, less, equal, greater)
			compare(out.I, in[0].I, in[1].I, less, equal, greater)
			return out
		}, c.in(0), c.second())
	})
}

func compare[T float32 | int64](out []int64, a, b []T, less, equal, greater bool) {
	for i, x := range a {
		out[i] = array.FromBool(less && x < b[i] || equal && x == b[i] || greater && x > b[i])
	}
}

// test applies a predicate to the elements of input 0.
func (c *call) test(holds func(float64) bool) *value {
	return c.each(c.in(0), array.Bool, func(x float64) float64 { return float64(array.FromBool(holds(x))) })
}

func (c *call) where(condition, yes, no *value) *value {
	return c.Map(func(in []*array.Array) *array.Array {
		out := in[2].Clone()
		choose(out.F, in[1].F, in[0].I)
		choose(out.I, in[1].I, in[0].I)
		return out
	}, condition, yes, no)
}

func choose[T any](out, yes []T, condition []int64) {
	for i := range out {
		if condition[i] != 0 {
			out[i] = yes[i]
		}
	}
}
