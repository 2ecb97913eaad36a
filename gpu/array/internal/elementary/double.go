package elementary

import "math"

// A Double is a float64 with the methods of [Float].
type Double float64

// These describe the format of a float64.
const (
	doubleFraction = 52
	doubleBias     = 1023
)

func (x Double) bits() uint64 { return math.Float64bits(float64(x)) }

func doubleOf(bits uint64) Double { return Double(math.Float64frombits(bits)) }

func (x Double) nearest() (Double, int32) {
	const shift = 1.5 * (1 << doubleFraction) // A sum with it has no fraction, and the integer in its lowest bits.
	sum := x + shift
	return sum - shift, int32(sum.bits() - Double(shift).bits())
}

func (x Double) timesPow2(k int32) Double {
	return mul(x, doubleOf(uint64(k+doubleBias)<<doubleFraction))
}

func (x Double) normalise() (m, e Double) {
	const halfSqrt2, leastNormal = 0x3fe6a09e667f3bcd, 0x1p-1022
	bits := choose(x < leastNormal, mul(x, 1<<doubleFraction), x).bits()
	exponent := int64(bits-halfSqrt2) >> doubleFraction
	m = doubleOf(bits - uint64(exponent)<<doubleFraction)
	return m, Double(int32(exponent)) - choose[Double](x < leastNormal, doubleFraction, 0)
}

func (x Double) decompose() (m uint64, e int32) {
	const one = 1 << doubleFraction
	bits := abs(x).bits()
	return bits%one + one, int32(bits/one) - doubleBias - doubleFraction
}

func (x Double) upperHalf() Double { return doubleOf(x.bits() &^ (1<<(doubleFraction/2+1) - 1)) }

func (Double) limits() limits[Double] {
	return limits[Double]{
		exp: 746, expm1: 710, erf: 6, angle: 1 << 20, large: 0x1p450, rescale: 0x1p700,
		halfPi: [...]Double{0x1921fb544p-32, 0x10b4611a6p-66, 0x13198a2e0p-101, 0x1b839a252049c1p-156},
	}
}

func (r Double) expTail() Double {
	p := linear(r, 2.5105260854637026e-08, 2.091560293746624e-09)
	p = cubic(r, 2.4801587327845218e-05, 2.7557255294799347e-06, 2.755727117457349e-07, p)
	p = cubic(r, 0.008333333333326112, 0.001388888888888289, 0.00019841269874903766, p)
	return cubic(r, 0.5, 0.1666666666666667, 0.04166666666666667, p)
}

func (z Double) atanhTail() Double {
	p := linear(z, 0.13268760562036724, 0.1308675766695207)
	p = cubic(z, 0.22222222391794727, 0.18181795631498243, 0.15386240172447838, p)
	return cubic(z, 0.6666666666666666, 0.4000000000000088, 0.28571428570803253, p)
}

func (z Double) sinTail() Double {
	p := cubic(z, 2.7557319219325623e-06, -2.505210622774405e-08, 1.605853087373221e-10, -7.586653202420939e-13)
	return cubic(z, -0.16666666666666666, 0.008333333333333331, -0.00019841269841265046, p)
}

func (z Double) cosTail() Double {
	p := quadratic(z, -2.7557317267464654e-07, 2.087614537979772e-09, -1.13825684278644e-11)
	return cubic(z, 0.041666666666666664, -0.001388888888888739, 2.4801587298757463e-05, p)
}

func (z Double) atanTail() Double {
	p := quadratic(z, -0.0007518472526973822, 0.0001368724853148122, -1.1832505417555692e-05)
	p = cubic(z, 0.012756172907694298, -0.006575683344151699, 0.002622977891906089, p)
	p = cubic(z, -0.033750132001619734, 0.027567942297344678, -0.020238706986393514, p)
	p = cubic(z, 0.04752086773576656, -0.04308119655330471, 0.03872640214042632, p)
	p = cubic(z, -0.06666636435777692, 0.05882074956371294, -0.05261265735709454, p)
	p = cubic(z, 0.11111111107234799, -0.09090908969557403, 0.07692305354678655, p)
	return cubic(z, -0.3333333333333333, 0.19999999999999554, -0.14285714285648404, p)
}

func (z Double) erfTail() Double {
	p := cubic(z, -1.6350312701054695e-07, 1.4659775274047436e-08, -1.1372848856791674e-09, 5.957176147748911e-11)
	p = cubic(z, 0.0001205533111164271, -1.4925595266831182e-05, 1.6461000484121368e-06, p)
	p = cubic(z, -0.026866170645076792, 0.0052239776248180145, -0.000854832698083379, p)
	return cubic(z, 0.1283791670955126, -0.3761263890318375, 0.11283791670954879, p)
}

func (t Double) logErfc() Double {
	p := cubic(t, -2.847812684810216e-14, 1.3920849232129402e-15, -4.304840113498005e-17, 6.325520588718493e-19)
	p = cubic(t, 3.930970685424521e-11, -4.550533230853445e-12, 4.139267766144228e-13, p)
	p = cubic(t, -7.217267174036438e-09, 1.5518802262158816e-09, -2.733640797285654e-10, p)
	p = cubic(t, 1.4152970860425964e-07, -7.846484305037978e-08, 2.7148106745723257e-08, p)
	p = cubic(t, 9.567176249351182e-06, -2.0042076999507634e-06, 8.646472354339328e-08, p)
	p = cubic(t, 0.00023732547115646525, 2.6267990577569252e-05, -2.713550927299477e-05, p)
	p = cubic(t, -0.04156109804938037, 0.010033825462634972, -0.0019779031986228326, p)
	return cubic(t, -1.8496055099332482, -2.638967514234795, -0.8431072563583275, p)
}
