// Package math32 has elementary functions of float32 for own kernels, in which those of package math cost 32 times as
// much fuel and more.
//
// A result has the same bits in a kernel and natively on every processor, unless it is a NaN. Special cases are those
// of package math. docs/reference/go-kernels.md lists the greatest errors. The functions are pure, and do not branch
// except for a large angle.
package math32

import (
	"math"

	"idlemesh/gpu/array/internal/elementary"
)

type number = elementary.Single

// Abs returns the magnitude of x.
func Abs(x float32) float32 { return float32(math.Abs(float64(x))) }

// Sqrt returns the square root of x, correctly rounded.
func Sqrt(x float32) float32 { return float32(math.Sqrt(float64(x))) }

// Floor returns the greatest integer that is at most x.
func Floor(x float32) float32 { return float32(math.Floor(float64(x))) }

// Ceil returns the least integer that is at least x.
func Ceil(x float32) float32 { return float32(math.Ceil(float64(x))) }

// Trunc returns x without its fraction.
func Trunc(x float32) float32 { return float32(math.Trunc(float64(x))) }

// RoundToEven returns the nearest integer, and the even one of two.
func RoundToEven(x float32) float32 { return float32(math.RoundToEven(float64(x))) }

// Copysign returns the magnitude of x with the sign of sign.
func Copysign(x, sign float32) float32 { return float32(math.Copysign(float64(x), float64(sign))) }

// Exp returns e^x.
func Exp(x float32) float32 { return float32(elementary.Exp(number(x))) }

// Expm1 returns e^x − 1, which is accurate for small x too.
func Expm1(x float32) float32 { return float32(elementary.Expm1(number(x))) }

// Log returns the natural logarithm of x.
func Log(x float32) float32 { return float32(elementary.Log(number(x))) }

// Log1p returns the natural logarithm of 1 + x, which is accurate for small x too.
func Log1p(x float32) float32 { return float32(elementary.Log1p(number(x))) }

// Sin returns the sine of x.
func Sin(x float32) float32 { return float32(elementary.Sin(number(x))) }

// Cos returns the cosine of x.
func Cos(x float32) float32 { return float32(elementary.Cos(number(x))) }

// Tan returns the tangent of x.
func Tan(x float32) float32 { return float32(elementary.Tan(number(x))) }

// Asin returns the arcsine of x.
func Asin(x float32) float32 { return float32(elementary.Asin(number(x))) }

// Acos returns the arccosine of x.
func Acos(x float32) float32 { return float32(elementary.Acos(number(x))) }

// Tanh returns the hyperbolic tangent of x.
func Tanh(x float32) float32 { return float32(elementary.Tanh(number(x))) }

// Erf returns the error function of x.
func Erf(x float32) float32 { return float32(elementary.Erf(number(x))) }

// Sincos returns the sine and the cosine of x, for the price of one of them.
func Sincos(x float32) (sin, cos float32) {
	s, c := elementary.Sincos(number(x))
	return float32(s), float32(c)
}

// Atan returns the arctangent of x.
func Atan(x float32) float32 { return Atan2(x, 1) }

// Atan2 returns the angle of the point (x, y), from −π to π.
func Atan2(y, x float32) float32 { return float32(elementary.Atan2(number(y), number(x))) }

// Hypot returns √(x² + y²), and overflows only if that does.
func Hypot(x, y float32) float32 { return float32(elementary.Hypot(number(x), number(y))) }

// Pow returns x^y. For a small whole power, multiplying is faster and more accurate.
func Pow(x, y float32) float32 { return float32(elementary.Pow(number(x), number(y))) }
