package own

import "math"

// Each function of float64 has a kernel of its own, so that a module carries only those that it calls.

//idlemesh:kernel
func Abs(x float64) float64 { return math.Abs(x) }

//idlemesh:kernel
func Floor(x float64) float64 { return math.Floor(x) }

//idlemesh:kernel
func Ceil(x float64) float64 { return math.Ceil(x) }

//idlemesh:kernel
func Sqrt(x float64) float64 { return math.Sqrt(x) }

//idlemesh:kernel
func Cbrt(x float64) float64 { return math.Cbrt(x) }

//idlemesh:kernel
func Exp(x float64) float64 { return math.Exp(x) }

//idlemesh:kernel
func Expm1(x float64) float64 { return math.Expm1(x) }

//idlemesh:kernel
func Log1p(x float64) float64 { return math.Log1p(x) }

//idlemesh:kernel
func Sin(x float64) float64 { return math.Sin(x) }

//idlemesh:kernel
func Cos(x float64) float64 { return math.Cos(x) }

//idlemesh:kernel
func Tan(x float64) float64 { return math.Tan(x) }

//idlemesh:kernel
func Tanh(x float64) float64 { return math.Tanh(x) }

//idlemesh:kernel
func Erf(x float64) float64 { return math.Erf(x) }

//idlemesh:kernel
func Round(x float64) float64 { return math.RoundToEven(x) }

// Sign returns -1, 0 or 1, and NaN for NaN.
//
//idlemesh:kernel
func Sign(x float64) float64 {
	if x == 0 {
		return 0
	}
	return max(-1, min(x*math.Inf(1), 1))
}

// Log returns the natural logarithm. It scales a subnormal number first, because outside the sandbox math.Log may use
// assembly that gets such numbers wrong.
//
//idlemesh:kernel
func Log(x float64) float64 {
	if x < 0x1p-1022 {
		return math.Log(x*0x1p54) - 54*math.Ln2
	}
	return math.Log(x)
}

// Log2 avoids the cancellation that math.Log2 has just above 1.
//
//idlemesh:kernel
func Log2(x float64) float64 {
	if x > 0.5 && x < 2 {
		return math.Log(x) / math.Ln2
	}
	return math.Log2(x)
}

// Log10 is exact for powers of ten.
//
//idlemesh:kernel
func Log10(x float64) float64 {
	y := Log(x) / math.Ln10
	if whole := math.RoundToEven(y); math.Abs(whole) < 400 && x == math.Pow10(int(whole)) {
		return whole
	}
	return y
}

//idlemesh:kernel
func Sigmoid(x float64) float64 { return 1 / (1 + math.Exp(-x)) }

//idlemesh:kernel
func ArcTan2(y, x float64) float64 { return math.Atan2(y, x) }

//idlemesh:kernel
func Hypot(x, y float64) float64 { return math.Hypot(x, y) }
