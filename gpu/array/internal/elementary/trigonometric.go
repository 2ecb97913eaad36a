package elementary

import (
	"math"
	"math/bits"
)

// reduceAngle returns a quadrant q and an r of at most about π/4, such that x is q·π/2 + r modulo 2π. Small angles use
// the method of Cody and Waite.
func reduceAngle[T Float[T]](x T) (q int32, r T) {
	limits := x.limits()
	size := abs(x)
	n, q := mul(size, 2/math.Pi).nearest()
	parts := limits.halfPi
	r = size - mul(n, parts[0]) - mul(n, parts[1]) - (mul(n, parts[2]) + mul(n, parts[3]))
	if size >= limits.angle {
		q, r = reduceLargeAngle(size)
	}
	return choose(x < 0, -q, q), mul(r, copysign(1, x))
}

// twoOverPi holds the binary digits of 2/π, after two words of zeros.
var twoOverPi = [...]uint64{
	0, 0,
	0xa2f9836e4e441529, 0xfc2757d1f534ddc0, 0xdb6295993c439041, 0xfe5163abdebbc561, 0xb7246e3a424dd2e0,
	0x06492eea09d1921c, 0xfe1deb1cb129a73e, 0xe88235f52ebb4484, 0xe99c7026b45f7e41, 0x3991d639835339f4,
	0x9c845f8bbdf9283b, 0x1ff897ffde05980f, 0xef2f118b5a0a6d1f, 0x6d367ecf27cb09b7, 0x4f463f669e5fea2d,
	0x7527bac7ebe5f17b, 0x3d0739f78a5292ea, 0x6bfb5fb11f8d5d08, 0x56033046fc7b6bab,
}

// reduceLargeAngle uses the method of Payne and Hanek, which multiplies x by those digits of 2/π that affect its
// quadrant and the fraction of a quadrant.
func reduceLargeAngle[T Float[T]](x T) (q int32, r T) {
	const leadingZeros, quadrantBits = 128, 2
	m, e := x.decompose()
	start := uint32(e + leadingZeros - quadrantBits)
	digits := func(i uint32) uint64 {
		return twoOverPi[start/64+i]<<(start%64) | twoOverPi[start/64+i+1]>>(64-start%64)
	}
	carried, _ := bits.Mul64(m, digits(2))
	high, low := bits.Mul64(m, digits(1))
	low, carry := bits.Add64(low, carried, 0)
	high += m*digits(0) + carry
	q = int32((high + 1<<(63-quadrantBits)) >> (64 - quadrantBits))

	// The fraction is signed, and is shifted so that its leading digits survive the conversion.
	fraction := int64(high<<quadrantBits | low>>(64-quadrantBits))
	shift := uint32(bits.LeadingZeros64(uint64(fraction^fraction>>63)) - 1)
	fraction = fraction<<shift | int64(low<<quadrantBits>>(64-shift))
	r = mul(T(fraction), math.Pi/2).timesPow2(-64).timesPow2(-int32(shift))
	return q, choose(x < infinity[T](), r, nan[T]())
}

// Sincos returns the sine and the cosine of x.
func Sincos[T Float[T]](x T) (sin, cos T) {
	q, r := reduceAngle(x)
	z := mul(r, r)
	s := copysign(linear(mul(r, z), r, z.sinTail()), r)
	c := quadratic(z, 1, -0.5, z.cosTail())
	sin, cos = choose(q&1 == 0, s, c), choose(q&1 == 0, c, s)
	return choose(q&2 == 0, sin, -sin), choose((q+1)&2 == 0, cos, -cos)
}

// Sin returns the sine of x.
func Sin[T Float[T]](x T) T {
	sin, _ := Sincos(x)
	return sin
}

// Cos returns the cosine of x.
func Cos[T Float[T]](x T) T {
	_, cos := Sincos(x)
	return cos
}

// Tan returns the tangent of x.
func Tan[T Float[T]](x T) T {
	sin, cos := Sincos(x)
	return sin / cos
}

// Atan2 returns the angle of the point (x, y), with the special cases of math.Atan2.
func Atan2[T Float[T]](y, x T) T {
	a, b := abs(x), abs(y)
	t := choose(b > a, a, b) / choose(b > a, b, a)
	t = choose(a == b, choose[T](a == 0, 0, 1), t) // This covers two zeros and two infinities.
	z := mul(t, t)
	angle := linear(mul(t, z), t, z.atanTail())
	angle = choose(b > a, math.Pi/2-angle, angle)
	angle = choose(copysign(1, x) < 0, math.Pi-angle, angle)
	return copysign(angle, y)
}

// Asin returns the arcsine of x.
func Asin[T Float[T]](x T) T { return Atan2(x, sqrt(mul(1-x, 1+x))) }

// Acos returns the arccosine of x.
func Acos[T Float[T]](x T) T { return Atan2(sqrt(mul(1-x, 1+x)), x) }
