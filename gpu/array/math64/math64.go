// Package math64 has elementary functions of float64 for own kernels whose tests must match their jobs. The last bits
// of package math's results depend on the processor.
//
// A result has the same bits in a kernel and natively on every processor, unless it is a NaN. Special cases are those
// of package math. docs/reference/go-kernels.md lists the greatest errors. The functions are pure, and do not branch
// except for a large angle.
package math64

import "idlemesh/gpu/array/internal/elementary"

type number = elementary.Double

// Exp returns e^x.
func Exp(x float64) float64 { return float64(elementary.Exp(number(x))) }

// Expm1 returns e^x − 1, which is accurate for small x too.
func Expm1(x float64) float64 { return float64(elementary.Expm1(number(x))) }

// Log returns the natural logarithm of x.
func Log(x float64) float64 { return float64(elementary.Log(number(x))) }

// Log1p returns the natural logarithm of 1 + x, which is accurate for small x too.
func Log1p(x float64) float64 { return float64(elementary.Log1p(number(x))) }

// Sin returns the sine of x.
func Sin(x float64) float64 { return float64(elementary.Sin(number(x))) }

// Cos returns the cosine of x.
func Cos(x float64) float64 { return float64(elementary.Cos(number(x))) }

// Tan returns the tangent of x.
func Tan(x float64) float64 { return float64(elementary.Tan(number(x))) }

// Asin returns the arcsine of x.
func Asin(x float64) float64 { return float64(elementary.Asin(number(x))) }

// Acos returns the arccosine of x.
func Acos(x float64) float64 { return float64(elementary.Acos(number(x))) }

// Tanh returns the hyperbolic tangent of x.
func Tanh(x float64) float64 { return float64(elementary.Tanh(number(x))) }

// Erf returns the error function of x.
func Erf(x float64) float64 { return float64(elementary.Erf(number(x))) }

// Sincos returns the sine and the cosine of x, for the price of one of them.
func Sincos(x float64) (sin, cos float64) {
	s, c := elementary.Sincos(number(x))
	return float64(s), float64(c)
}

// Atan returns the arctangent of x.
func Atan(x float64) float64 { return Atan2(x, 1) }

// Atan2 returns the angle of the point (x, y), from −π to π.
func Atan2(y, x float64) float64 { return float64(elementary.Atan2(number(y), number(x))) }

// Hypot returns √(x² + y²), and overflows only if that does.
func Hypot(x, y float64) float64 { return float64(elementary.Hypot(number(x), number(y))) }

// Pow returns x^y. For a small whole power, multiplying is faster and more accurate.
func Pow(x, y float64) float64 { return float64(elementary.Pow(number(x), number(y))) }
