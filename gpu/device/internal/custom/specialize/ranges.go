package specialize

import (
	"math"
	"math/bits"

	"idlemesh/gpu/device/internal/custom/ir"
)

// A span is the values from low to high, inclusive. It takes integers as signed.
type span struct{ low, high int64 }

// anyValue returns the span of all values of a type.
func anyValue(t ir.Type) span {
	if t == ir.I32 {
		return span{math.MinInt32, math.MaxInt32}
	}
	return span{math.MinInt64, math.MaxInt64}
}

func (s span) within(outer span) bool { return s.low >= outer.low && s.high <= outer.high }

func (s span) fits32() bool { return s.within(anyValue(ir.I32)) }

func (s span) union(other span) span { return span{min(s.low, other.low), max(s.high, other.high)} }

func (s span) intersect(other span) span { return span{max(s.low, other.low), min(s.high, other.high)} }

// spanOf returns a span that holds every result of an operation of type t on integers from x and y.
func spanOf(op ir.Op, t ir.Type, x, y span) span {
	result := exactSpanOf(op, t, x, y)
	if !result.within(anyValue(t)) {
		return anyValue(t)
	}
	return result
}

// exactSpanOf is like spanOf, but its result exceeds the type if the operation may wrap.
func exactSpanOf(op ir.Op, t ir.Type, x, y span) span {
	count, hasCount := y.low&int64(t.Bits()-1), y.low == y.high
	isNatural := x.low >= 0 && y.low >= 0
	switch {
	case op == ir.Add:
		return sum(x, y)
	case op == ir.Sub && y.low != math.MinInt64:
		return sum(x, span{-y.high, -y.low})
	case op == ir.Mul:
		return product(x, y)
	case op == ir.Shl && hasCount && count < 63:
		return product(x, span{1 << count, 1 << count})
	case hasCount && (op == ir.Shr || op == ir.ShrU && x.low >= 0):
		return span{x.low >> count, x.high >> count}
	case op == ir.ShrU && hasCount && count > 0:
		return span{0, int64(t.Wrap(math.MaxUint64) >> count)}
	case op == ir.And && isNatural:
		return span{0, min(x.high, y.high)}
	case op == ir.And && x.low >= 0:
		return span{0, x.high}
	case op == ir.And && y.low >= 0:
		return span{0, y.high}
	case (op == ir.Or || op == ir.Xor) && isNatural:
		return span{0, int64(uint64(1)<<bits.Len64(uint64(x.high|y.high)) - 1)}
	case op == ir.Div && y.low >= 0 && y.high > 0:
		least := max(y.low, 1)
		return span{min(x.low/least, x.low/y.high), max(x.high/least, x.high/y.high)}
	case op == ir.DivU && y.low > 1:
		return span{0, int64(t.Wrap(math.MaxUint64) / uint64(y.low))}
	case op == ir.Rem && y.low >= 0 && y.high > 0:
		return span{min(0, max(x.low, 1-y.high)), max(0, min(x.high, y.high-1))}
	case op == ir.RemU && y.low >= 0 && y.high > 0:
		return span{0, y.high - 1}
	case op == ir.Clz, op == ir.Ctz, op == ir.Popcnt:
		return span{0, int64(t.Bits())}
	}
	return anyValue(ir.I64)
}

func sum(x, y span) span {
	result := span{x.low + y.low, x.high + y.high}
	if (result.low < x.low) != (y.low < 0) || (result.high < x.high) != (y.high < 0) {
		return anyValue(ir.I64)
	}
	return result
}

func product(x, y span) span {
	const safe = 1 << 62 // The rounding of a float cannot hide a factor of two.
	result := span{math.MaxInt64, math.MinInt64}
	for _, a := range [...]int64{x.low, x.high} {
		for _, b := range [...]int64{y.low, y.high} {
			if math.Abs(float64(a)*float64(b)) > safe {
				return anyValue(ir.I64)
			}
			result = result.union(span{a * b, a * b})
		}
	}
	return result
}

// given returns the parts of x and y that are possible if a test of them has some outcome. One of them is empty if the
// outcome is impossible.
func given(test ir.Test, outcome bool, x, y span) (span, span) {
	switch {
	case test == ir.Equal && outcome:
		return x.intersect(y), x.intersect(y)
	case test == ir.Equal:
		return x.without(y), y.without(x)
	case !outcome:
		opposite := [...]ir.Test{ir.Less: ir.AtMost, ir.AtMost: ir.Less, ir.LessU: ir.AtMostU, ir.AtMostU: ir.LessU}[test]
		y, x = given(opposite, true, y, x)
		return x, y
	case test == ir.LessU || test == ir.AtMostU:
		if y.low < 0 {
			return x, y
		}
		x.low = max(x.low, 0)
	}
	x.high, y.low = min(x.high, y.high), max(y.low, x.low)
	if test == ir.Less || test == ir.LessU {
		return x.without(span{y.high, y.high}), y.without(span{x.low, x.low})
	}
	return x, y
}

// without removes other from s if it is a single value at an end of s.
func (s span) without(other span) span {
	switch {
	case other.low != other.high:
	case s == other:
		return span{1, 0}
	case s.low == other.low && s.low < s.high:
		s.low++
	case s.high == other.low && s.low < s.high:
		s.high--
	}
	return s
}

func (s span) isEmpty() bool { return s.low > s.high }
