package elementary

import "math"

// These two parts add up to ln 2. The product of the first with an exponent is exact.
const (
	ln2High = 0x58b9p-15
	ln2Low  = math.Ln2 - ln2High
)

// reduceExp returns k and m such that e^(high + low) is 2^k·(1 + m).
func reduceExp[T Float[T]](high, low T) (k int32, m T) {
	n, k := mul(high+low, math.Log2E).nearest()
	r := (high - mul(n, ln2High)) + (low - mul(n, ln2Low))
	return k, linear(mul(r, r), r, r.expTail())
}

// exp returns e^(high + low). It scales in two steps, because 2^k alone may be out of range.
func exp[T Float[T]](high, low T) T {
	k, m := reduceExp(high, low)
	return (1 + m).timesPow2(k >> 1).timesPow2(k - k>>1)
}

// Exp returns e^x.
func Exp[T Float[T]](x T) T {
	limit := x.limits().exp
	return exp(clamp(x, -limit, limit), 0)
}

// Expm1 returns e^x − 1.
func Expm1[T Float[T]](x T) T {
	const negligible = -40 // Its exponential vanishes beside 1.
	k, m := reduceExp(clamp(x, negligible, x.limits().expm1), 0)
	half := T(1).timesPow2(k - 1)
	result := mul(2, linear(m, half-0.5, half))
	return copysign(choose(k == 0, m, result), x)
}

// Tanh returns the hyperbolic tangent of x.
func Tanh[T Float[T]](x T) T {
	const saturated = 20
	e := Expm1(mul(2, clamp(abs(x), 0, saturated)))
	return copysign(e/(e+2), x)
}

// Log returns the natural logarithm of x. For a significand 1 + f, that is 2 atanh s with s = f / (2 + f).
func Log[T Float[T]](x T) T {
	m, e := x.normalise()
	f := m - 1
	s := f / (2 + f)
	z := mul(s, s)
	halfSquare := mul(0.5, mul(f, f))
	small := linear(s, mul(e, ln2Low), linear(z, halfSquare, z.atanhTail()))
	result := linear(e, f-(halfSquare-small), ln2High)
	return choose(x > 0, choose(x < infinity[T](), result, x), choose(x == 0, -infinity[T](), nan[T]()))
}

// Log1p returns the natural logarithm of 1 + x. It corrects that of the rounded sum by the first term of its series.
func Log1p[T Float[T]](x T) T {
	sum := 1 + x
	correction := (x - (sum - 1)) / sum
	return choose(sum == 1, x, Log(sum)+choose(correction == correction, correction, 0))
}

// extendedLog returns the logarithm of a positive, finite x as a sum, whose first part has only half a significand.
func extendedLog[T Float[T]](x T) (high, low T) {
	m, e := x.normalise()
	f, d := m-1, m+1
	s := f / d
	sHigh, dHigh := s.upperHalf(), d.upperHalf()
	sLow := (f - mul(sHigh, dHigh) - mul(sHigh, m-(dHigh-1))) / d
	s = sHigh + sLow
	z := mul(s, s)
	tail := linear(mul(s, z), mul(e, ln2Low), z.atanhTail())
	high = (mul(e, ln2High) + mul(2, sHigh) + tail).upperHalf()
	return high, mul(e, ln2High) - high + mul(2, sHigh) + tail + mul(2, sLow)
}

// Pow returns x^y, with the special cases of math.Pow.
func Pow[T Float[T]](x, y T) T {
	size, limit := abs(x), x.limits().exp
	high, low := extendedLog(size)
	yHigh := y.upperHalf()
	estimate := mul(y, high+low)
	result := exp(mul(yHigh, high), linear(y-yHigh, mul(y, low), high))

	extreme := choose(size > 1 == (y > 0), infinity[T](), 0)
	result = choose(abs(estimate) < limit, result, extreme)
	result = choose(size == 1, 1, choose(size == 0, extreme, result))
	isWhole, half := trunc(y) == y, mul(y, 0.5)
	result = choose(size == infinity[T](), extreme, choose(x < 0, choose(isWhole, result, nan[T]()), result))
	result = choose(isWhole, choose(trunc(half) != half, copysign(result, x), result), result)
	result = choose(x != x, x, choose(y != y, y, result))
	return choose(x == 1, 1, choose(y == 0, 1, result))
}
