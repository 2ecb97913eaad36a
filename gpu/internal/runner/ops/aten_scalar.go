package ops

import "math"

// hostFunctions lists functions that no kernel computes and that ONNX lacks.
func hostFunctions() []unary {
	lgamma := func(x float64) float64 {
		y, _ := math.Lgamma(x)
		if math.IsInf(x, -1) {
			return math.Inf(1)
		}
		return y
	}
	return []unary{{"erfc", 0, math.Erfc}, {"erfinv", 0, math.Erfinv}, {"lgamma", 0, lgamma}, {"digamma", 0, digamma}}
}

// digamma uses the reflection formula and the recurrence to reach the range of the asymptotic series.
func digamma(x float64) float64 {
	const asymptotic = 100 // From here on, the series is exact in float64.
	switch {
	case x == 0:
		return math.Copysign(math.Inf(1), -x)
	case x < 0 && x == math.Floor(x):
		return math.NaN()
	case x < 0:
		return digamma(1-x) - math.Pi/math.Tan(math.Pi*(x-math.Floor(x)))
	case x < asymptotic:
		return digamma(x+1) - 1/x
	}
	s := 1 / (x * x)
	return math.Log(x) - 0.5/x - s/12 + s*s/120 - s*s*s/252
}

// onHostInFloat64 makes an operator from a function of two numbers that no kernel computes.
func onHostInFloat64(f func(a, b float64) float64) func(c *call) *value {
	return arithmetic(binary{float: func(a, b float32) float32 { return float32(f(float64(a), float64(b))) }})
}

// integerPower wraps around on overflow. A negative exponent gives the truncated reciprocal.
func integerPower(base, exponent int64) int64 {
	if exponent < 0 && base != 1 && base != -1 {
		return 0
	}
	result := int64(1)
	for bits := uint64(exponent); bits != 0; bits >>= 1 {
		if bits&1 != 0 {
			result *= base
		}
		base *= base
	}
	return result
}

func floorDivide(a, b float32) float32 { return float32(flooredQuotient(float64(a), float64(b))) }

// flooredQuotient rounds the exact quotient down, as Python does.
func flooredQuotient(a, b float64) float64 {
	if b == 0 {
		return a / b
	}
	rest := math.Mod(a, b)
	quotient := math.Round((a - rest) / b)
	if rest != 0 && rest < 0 != (b < 0) {
		quotient--
	}
	return quotient
}
