// Package elementary computes the functions of packages math32 and math64, with one algorithm for both widths.
//
// It uses only operations that IEEE 754 rounds in one way, and it rounds every product explicitly, which keeps Go from
// fusing that with a sum. A result that is not a NaN therefore has the same bits on every processor and in a kernel.
// Apart from the reduction of large angles, each if statement only chooses between values, so the items of a kernel
// stay in step. The functions are pure.
package elementary

import "math"

// A Float is [Single] or [Double]. Its methods hold all that depends on the width. Each polynomial interpolates its
// function at the Chebyshev nodes of the range that its comment gives.
type Float[T any] interface {
	~float32 | ~float64

	// nearest returns the nearest integer in two forms, for a number below 2^22.
	nearest() (T, int32)
	// timesPow2 returns the number times 2^k, for a k that is the exponent of a normal number.
	timesPow2(k int32) T
	// normalise returns m and e such that a positive, finite number is m·2^e, with m in [√½, √2).
	normalise() (m, e T)
	// decompose returns m and e such that the magnitude of a normal number is m·2^e.
	decompose() (m uint64, e int32)
	// upperHalf clears the lower half of the significand, so that the product of two results is exact.
	upperHalf() T
	limits() limits[T]

	// expTail returns (e^r − 1 − r) / r², for |r| up to ½ ln 2.
	expTail() T
	// atanhTail returns (2 atanh s − 2s) / s³ at z = s², for |s| up to 0.1716.
	atanhTail() T
	// sinTail returns (sin r − r) / r³ at z = r², for |r| up to π/4.
	sinTail() T
	// cosTail returns (cos r − 1 + r²/2) / r⁴ at z = r², for |r| up to π/4.
	cosTail() T
	// atanTail returns (atan t − t) / t³ at z = t², for t up to 1.
	atanTail() T
	// erfTail returns erf(x) / x − 1 at z = x², for x up to 1.
	erfTail() T
	// logErfc returns ln erfc(1 + t), for t up to limits.erf − 1.
	logErfc() T
}

// A limits holds the constants of one width.
type limits[T any] struct {
	exp   T // e^exp overflows, and e^−exp rounds to zero.
	expm1 T // e^expm1 overflows, and is below 2^k·√2 for the least k at which 2^k does.
	erf   T // erf(erf) rounds to 1.
	angle T // Below it, the quadrant's number times each of the first three parts of halfPi is exact.
	// halfPi holds four parts whose sum is π/2.
	halfPi [4]T
	// The squares of numbers from 1/large to large are normal, and so are those of other numbers after they have been
	// divided or multiplied by rescale.
	large, rescale T
}

// mul returns a product that is rounded even if a sum follows.
func mul[T Float[T]](a, b T) T { return T(a * b) }

// The next functions evaluate polynomials by Horner's rule. A call as the last coefficient raises the degree.

func linear[T Float[T]](x, c0, c1 T) T { return c0 + mul(x, c1) }

func quadratic[T Float[T]](x, c0, c1, c2 T) T { return linear(x, c0, linear(x, c1, c2)) }

func cubic[T Float[T]](x, c0, c1, c2, c3 T) T { return linear(x, c0, quadratic(x, c1, c2, c3)) }

// choose returns yes if the condition holds, and otherwise no. In a kernel, that is a selection and not a branch.
func choose[T any](condition bool, yes, no T) T {
	if condition {
		no = yes
	}
	return no
}

// clamp limits x to a range, and keeps a NaN.
func clamp[T Float[T]](x, low, high T) T { return choose(x < low, low, choose(x > high, high, x)) }

func infinity[T Float[T]]() T { return T(math.Float32frombits(0x7f800000)) }

func nan[T Float[T]]() T { return T(math.Float32frombits(0x7fc00000)) }

// For a float32, the translator of kernels turns each of the next functions into one float32 instruction.

func abs[T Float[T]](x T) T { return T(math.Abs(float64(x))) }

func sqrt[T Float[T]](x T) T { return T(math.Sqrt(float64(x))) }

func trunc[T Float[T]](x T) T { return T(math.Trunc(float64(x))) }

func copysign[T Float[T]](x, sign T) T { return T(math.Copysign(float64(x), float64(sign))) }

// Hypot returns √(x² + y²).
func Hypot[T Float[T]](x, y T) T {
	limits := x.limits()
	x, y = abs(x), abs(y)
	larger := choose(x > y, x, y)
	down := choose(larger > limits.large, 1/limits.rescale, choose(larger < 1/limits.large, limits.rescale, 1))
	a, b := mul(x, down), mul(y, down)
	result := sqrt(mul(a, a)+mul(b, b)) / down
	return choose(x == infinity[T](), x, choose(y == infinity[T](), y, result))
}

// Erf returns the error function of x.
func Erf[T Float[T]](x T) T {
	near := linear(mul(x, x).erfTail(), x, x)
	far := 1 - Exp((clamp(abs(x), 1, x.limits().erf) - 1).logErfc())
	return choose(abs(x) < 1, near, copysign(far, x))
}
