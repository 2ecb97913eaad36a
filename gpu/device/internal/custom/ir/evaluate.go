package ir

import (
	"math"
	"math/bits"
)

// CanonicalNaN returns the bits of the canonical NaN of the float type t. Every NaN that a kernel computes has these
// bits wherever they can be observed.
func CanonicalNaN(t Type) uint64 {
	if t == F32 {
		return 0x7fc00000
	}
	return 0x7ff8 << 48
}

// Signed returns the value of an integer's bits.
func (t Type) Signed(x uint64) int64 {
	if t == I32 {
		return int64(int32(x))
	}
	return int64(x)
}

// Wrap clears the bits of x that t lacks.
func (t Type) Wrap(x uint64) uint64 { return x & (t.SignBit()<<1 - 1) }

// Float returns the value of a float's bits.
func (t Type) Float(x uint64) float64 {
	if t == F32 {
		return float64(math.Float32frombits(uint32(x)))
	}
	return math.Float64frombits(x)
}

// Round returns the bits of the float of type t that is nearest to x.
func (t Type) Round(x float64) uint64 {
	switch {
	case math.IsNaN(x):
		return CanonicalNaN(t)
	case t == F32:
		return uint64(math.Float32bits(float32(x)))
	}
	return math.Float64bits(x)
}

// Holds returns the outcome of a test of two values of type t.
func Holds(test Test, t Type, x, y uint64) bool {
	if t.IsFloat() {
		a, b := t.Float(x), t.Float(y)
		return test != Equal && a < b || test != Less && a == b
	}
	switch test {
	case Equal:
		return x == y
	case Less:
		return t.Signed(x) < t.Signed(y)
	case AtMost:
		return t.Signed(x) <= t.Signed(y)
	case LessU:
		return x < y
	}
	return x <= y
}

// Evaluate returns the result of an operation from Add to Bitcast, whose operands have the type from.
func Evaluate(op Op, to, from Type, a, b uint64) uint64 {
	switch {
	case op == Bitcast, op == ExtendU:
		return a
	case op == Convert:
		return convert(to, from, a)
	case to.IsFloat():
		return evaluateFloat(op, to, a, b)
	}
	return to.Wrap(evaluateInteger(op, to, a, b))
}

// convert returns the bits of the value a after a conversion between types. Integers count as signed, and a float that
// becomes an integer is truncated.
func convert(to, from Type, a uint64) uint64 {
	switch {
	case from.IsFloat() && to.IsFloat():
		return to.Round(from.Float(a))
	case from.IsFloat():
		return to.Wrap(uint64(int64(from.Float(a))))
	case to == F32: // A detour through float64 would round twice.
		return uint64(math.Float32bits(float32(from.Signed(a))))
	case to == F64:
		return math.Float64bits(float64(from.Signed(a)))
	}
	return to.Wrap(uint64(from.Signed(a)))
}

// evaluateFloat returns the bits of the result of a float operation. It computes in float64, which has more than twice
// the precision of float32, so rounding twice gives the same float32 as rounding once.
func evaluateFloat(op Op, t Type, a, b uint64) uint64 {
	x, y := t.Float(a), t.Float(b)
	switch op {
	case Neg:
		return a ^ t.SignBit()
	case Abs:
		return a &^ t.SignBit()
	case Add:
		x += y
	case Sub:
		x -= y
	case Mul:
		x *= y
	case Div:
		x /= y
	case Sqrt:
		x = math.Sqrt(x)
	case Ceil:
		x = math.Ceil(x)
	case Floor:
		x = math.Floor(x)
	case Trunc:
		x = math.Trunc(x)
	case Nearest:
		x = math.RoundToEven(x)
	case Min:
		x = min(x, y)
	case Max:
		x = max(x, y)
	}
	return t.Round(x)
}

// evaluateInteger is Evaluate for an operation on integers of type t.
func evaluateInteger(op Op, t Type, a, b uint64) uint64 {
	width := uint64(t.Bits())
	count := b & (width - 1)
	switch op {
	case Add:
		return a + b
	case Sub:
		return a - b
	case Mul:
		return a * b
	case And:
		return a & b
	case Or:
		return a | b
	case Xor:
		return a ^ b
	case Shl:
		return a << count
	case Shr:
		return uint64(t.Signed(a) >> count)
	case ShrU:
		return a >> count
	case Rotl:
		return a<<count | a>>(width-count)
	case Rotr:
		return a>>count | a<<(width-count)
	case Clz:
		return width - uint64(bits.Len64(a))
	case Ctz:
		return min(uint64(bits.TrailingZeros64(a)), width)
	case Popcnt:
		return uint64(bits.OnesCount64(a))
	}
	return divide(op, t, a, b)
}

// divide returns the quotient or the remainder of two integers, signed or unsigned as op says. It returns zero for a
// divisor of zero.
func divide(op Op, t Type, a, b uint64) uint64 {
	switch {
	case b == 0: // Constant folding reaches this in dead code, after the check that faults.
		return 0
	case op == Div:
		return uint64(t.Signed(a) / t.Signed(b))
	case op == Rem:
		return uint64(t.Signed(a) % t.Signed(b))
	case op == DivU:
		return a / b
	}
	return a % b
}
