package elementary_test

import (
	"math"
	"math/big"
	"sync"
)

// This file computes functions from their series, with far more digits than a float64 has.

const (
	precision      = 192
	anglePrecision = 1024 + 2*precision // This reduces the largest angle.
)

func exact(x float64) *big.Float { return big.NewFloat(x).SetPrec(precision) }

func add(a, b *big.Float) *big.Float { return new(big.Float).Add(a, b) }
func sub(a, b *big.Float) *big.Float { return new(big.Float).Sub(a, b) }
func mul(a, b *big.Float) *big.Float { return new(big.Float).Mul(a, b) }
func quo(a, b *big.Float) *big.Float { return new(big.Float).Quo(a, b) }

// series sums terms, of which the n-th is the one before it times x / divisor(n).
func series(first, x *big.Float, divisor func(n float64) float64) *big.Float {
	sum, term := first, first
	for n := 1.0; term.Sign() != 0 && term.MantExp(nil) > sum.MantExp(nil)-int(first.Prec()); n++ {
		term = quo(mul(term, x), big.NewFloat(divisor(n)))
		sum = add(sum, term)
	}
	return sum
}

func exp(x *big.Float) *big.Float {
	const halvings = 12
	result := series(exact(1), quo(x, exact(1<<halvings)), func(n float64) float64 { return n })
	for range halvings {
		result = mul(result, result)
	}
	return result
}

func expm1(x *big.Float) *big.Float {
	if x.MantExp(nil) > 0 {
		return sub(exp(x), exact(1))
	}
	return series(x, x, func(n float64) float64 { return n + 1 })
}

// log1p improves an estimate of ln(1 + x) by one step of Newton's method.
func log1p(x *big.Float, estimate float64) *big.Float {
	y := exact(estimate)
	return add(y, quo(sub(x, expm1(y)), exp(y)))
}

func log(x float64) *big.Float {
	if x > 0.5 && x < 2 { // A difference of two logarithms would lose the digits of a small result.
		return log1p(exact(x-1), math.Log(x))
	}
	m, e := math.Frexp(x)
	return add(log1p(exact(m-1), math.Log(m)), mul(exact(float64(e)), log1p(exact(1), math.Ln2)))
}

func sinOfSmall(x *big.Float) *big.Float {
	return series(x, mul(x, x), func(n float64) float64 { return -2 * n * (2*n + 1) })
}

var pi = sync.OnceValue(func() *big.Float {
	x := big.NewFloat(math.Pi).SetPrec(anglePrecision)
	for range 4 { // Each step triples the digits.
		x = add(x, sinOfSmall(x))
	}
	return x
})

func sin(x *big.Float) *big.Float {
	turn := add(pi(), pi())
	turns, _ := quo(x, turn).Int(nil)
	return sinOfSmall(sub(x, mul(turn, new(big.Float).SetInt(turns))).SetPrec(precision))
}

func cos(x *big.Float) *big.Float { return sin(add(x, quo(pi(), exact(2)))) }

// atan2 adds to an estimate the angle that remains after the point has been rotated back by it.
func atan2(y, x *big.Float, estimate float64) *big.Float {
	angle := exact(estimate)
	s, c := sin(angle), cos(angle)
	return add(angle, quo(sub(mul(y, c), mul(x, s)), add(mul(x, c), mul(y, s))))
}

func erf(x *big.Float) *big.Float {
	sum := series(x, mul(x, x), func(n float64) float64 { return n + 0.5 })
	return quo(add(sum, sum), mul(exp(mul(x, x)), exact(0).Sqrt(pi())))
}
