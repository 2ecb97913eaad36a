package ops

import (
	"math"
	"slices"

	"idlemesh/gpu/internal/runner/array"
	"idlemesh/gpu/kernel"
)

// atenLogicOperators returns PyTorch's comparisons, and its logical and bitwise operators.
func atenLogicOperators() []operator {
	relation := func(name string, f kernel.Function, left, right string) operator {
		return single(name, func(c *call) *value { return c.compare(f, c.arg(left).Donate(), c.arg(right).Donate()) })
	}
	list := append(relations(relation), single("isinf", func(c *call) *value {
		return c.compare(kernel.Less, c.Literal(math.MaxFloat32), c.apply(abs, c.real(c.self())))
	}))
	for _, prefix := range []string{"logical_", "bitwise_"} {
		list = append(list, single(prefix+"not", bitwiseNot),
			bitwise(prefix+"and", kernel.Times, func(a, b int64) int64 { return a & b }),
			bitwise(prefix+"or", kernel.Most, func(a, b int64) int64 { return a | b }),
			bitwise(prefix+"xor", kernel.NotEqual, func(a, b int64) int64 { return a ^ b }))
	}
	left := arithmetic(binary{integer: func(a, b int64) int64 { return a << uint64(b) }})
	right := arithmetic(binary{integer: func(a, b int64) int64 { return a >> uint64(b) }})
	return slices.Concat(list, aliases(left, "bitwise_left_shift", "__lshift__"),
		aliases(right, "bitwise_right_shift", "__rshift__"))
}

// relations returns the comparisons, given a function that makes one from the kernel's and the names of its operands.
func relations(relation func(name string, f kernel.Function, left, right string) operator) []operator {
	return []operator{
		relation("lt", kernel.Less, "self", "other"), relation("le", kernel.LessOrEqual, "self", "other"),
		relation("gt", kernel.Less, "other", "self"), relation("ge", kernel.LessOrEqual, "other", "self"),
		relation("eq", kernel.Equal, "self", "other"), relation("ne", kernel.NotEqual, "self", "other"),
		relation("isnan", kernel.NotEqual, "self", "self"),
	}
}

func bitwiseNot(c *call) *value {
	x := c.operand("self")
	if x.Type == array.Bool {
		return c.not(x)
	}
	return c.sub(c.like(x, -1), x)
}

// bitwise makes an operator from a function of integers, and the expression kernel's equivalent for 0 and 1.
func bitwise(name string, ofMasks kernel.Function, f func(a, b int64) int64) operator {
	return single(name, func(c *call) *value {
		a, b := c.operands()
		if a.Type == array.Bool && (a.IsHeavy() || b.IsHeavy() || isOuterProduct(a, b, longMaskLen)) {
			return c.Express(x0.Combine(ofMasks, x1), a, b).As(array.Bool)
		}
		return c.combine(binary{integer: f}, a, b)
	})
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
	case isInteger(a.Type) && isInteger(b.Type) && isOuterProduct(a, b, longMaskLen):
		ranks := c.Compute(jointRanks, a.Compact(), b.Compact())
		return c.Express(x0.Combine(f, x1), ranks[0].Expand(a.Shape), ranks[1].Expand(b.Shape)).As(array.Bool)
	case f == kernel.NotEqual:
		return c.not(c.compare(kernel.Equal, a, b))
	case a.Type.IsFloat() || b.Type.IsFloat():
		a, b = c.real(a), c.real(b)
	}
	return comparison("", f != kernel.Equal, f != kernel.Less, false).run(c.withAttributes([]*value{a, b}))[0]
}

// longMaskLen is higher than longLen, because integer operators would have to download a mask again.
const longMaskLen = 1 << 16

// isOuterProduct reports whether two operands broadcast to at least minLen elements and to many times their size, as in
// a mask or in rotary angles. The device then computes the result, so that it neither costs fuel nor crosses the bus.
func isOuterProduct(a, b *value, minLen int) bool {
	const minRatio = 8
	a, b = a.Compact(), b.Compact()
	n := array.Count(array.Broadcast(a.Shape, b.Shape))
	return n >= minLen && n >= minRatio*(a.Len()+b.Len()) && a.Len()+b.Len() <= maxExact
}

// jointRanks replaces integers by their positions in the sorted union of all arrays. These compare in the same way, and
// are exact in float32.
func jointRanks(in []*array.Array) (ranks []*array.Array) {
	var sorted []int64
	for _, a := range in {
		sorted = append(sorted, a.I...)
	}
	slices.Sort(sorted)
	for _, a := range in {
		out := array.New(array.Float32, a.Shape...)
		for i, x := range a.I {
			position, _ := slices.BinarySearch(sorted, x)
			out.F[i] = float32(position)
		}
		ranks = append(ranks, out)
	}
	return ranks
}

// choose returns yes where the condition holds, and no elsewhere. For floats and masks it uses the device if an operand
// is there already. It also computes long float results there, since kernels will read them.
func (c *call) choose(condition, yes, no *value) *value {
	if c.movesOnDevice(yes, no) {
		return c.chooseDoubles(condition, yes, no)
	}
	isLong := yes.Type.IsFloat() && condition.Len() >= longLen
	if isInteger(yes.Type) || !isLong && !condition.IsHeavy() && !yes.IsHeavy() && !no.IsHeavy() {
		return c.where(condition, yes, no)
	}
	return c.Express(x0.Select(x1, x2), condition, yes, no).As(yes.Type)
}
