package main

import (
	"fmt"
	"math"

	. "github.com/mmcloughlin/avo/build"
	. "github.com/mmcloughlin/avo/operand"
	"github.com/mmcloughlin/avo/reg"
)

// These are predicates of VCMPPS and VCMPPD.
const (
	equalTo     = 0
	lessThan    = 1
	notLessOrEq = 6 // also holds for NaN
	orderedNEQ  = 12
)

// These are the modes of VROUNDPS and VROUNDPD.
const (
	toNearest = iota
	downwards
	upwards
)

// A constants value emits each number once, as a whole vector.
type constants map[uint64]Mem

func (c constants) quadword(bits uint64) Mem {
	if _, ok := c[bits]; !ok {
		c[bits] = GLOBL(fmt.Sprintf("repeated%016x", bits), RODATA|NOPTR)
		for i := range 4 {
			DATA(8*i, U64(bits))
		}
	}
	return c[bits]
}

func (c constants) word(bits uint32) Mem { return c.quadword(uint64(bits)<<32 | uint64(bits)) }
func (c constants) single(x float32) Mem { return c.word(math.Float32bits(x)) }
func (c constants) double(x float64) Mem { return c.quadword(math.Float64bits(x)) }

// result emits an instruction whose destination is a new register.
func result(instruction func(...Op), operands ...Op) reg.VecVirtual {
	r := YMM()
	instruction(append(operands, r)...)
	return r
}

// horner emits a polynomial in fused steps. The highest coefficient comes first.
func (c constants) horner(x reg.VecVirtual, coefficients ...float32) reg.VecVirtual {
	p := result(VMOVUPS, c.single(coefficients[0]))
	for _, coefficient := range coefficients[1:] {
		VFMADD213PS(c.single(coefficient), x, p)
	}
	return p
}

// elementaryKernels emits the functions of the unary kernel that need no exponential, and their users.
func elementaryKernels(c constants) {
	round := func(mode uint64) func(x reg.VecVirtual) {
		return func(x reg.VecVirtual) { VROUNDPS(Imm(mode), x, x) }
	}
	for _, f := range []struct {
		name, doc string
		body      func(x reg.VecVirtual)
	}{
		{"abs8", "magnitudes", func(x reg.VecVirtual) { VANDPS(c.word(1<<31-1), x, x) }},
		{"sqrt8", "square roots", func(x reg.VecVirtual) { VSQRTPS(x, x) }},
		{"floor8", "floors", round(downwards)}, {"ceil8", "ceilings", round(upwards)},
		{"round8", "nearest integers", round(toNearest)}, {"sign8", "signs", c.sign}, {"log8", "logarithms", c.log},
	} {
		function(f.name, "func(n int, dst, a *float32)")
		Doc(f.name + " sets n elements, a multiple of 8, to the " + f.doc + " of those of a.")
		n, dst, a := word("n"), word("dst"), word("a")
		nan := result(VMOVUPS, c.word(0x7fc00000))
		each(n, func() {
			x := result(VMOVUPS, at(a, 0))
			f.body(x)
			canonNaN(nan, x)
			VMOVUPS(x, at(dst, 0))
		}, dst, a)
		finish()
	}
	c.sincosKernel()
	c.boxMullerKernel()
}

func (c constants) sign(x reg.VecVirtual) {
	unit := result(VORPS, c.single(1), result(VANDPS, c.word(1<<31), x))
	VBLENDVPS(result(VCMPPS, Imm(orderedNEQ), c.single(0), x), unit, x, x)
}

// log replaces x by its logarithm, as kernel.Specs defines it.
func (c constants) log(x reg.VecVirtual) {
	isTiny := result(VCMPPS, Imm(lessThan), c.single(0x1p-126), x)
	scaled := result(VMULPS, c.single(0x1p23), x)
	VBLENDVPS(isTiny, scaled, x, scaled)
	y := c.logOfNormal(scaled, result(VANDPS, c.single(-23), isTiny))
	infinity := float32(math.Inf(1))
	VBLENDVPS(result(VCMPPS, Imm(equalTo), c.single(0), x), c.single(-infinity), y, y)
	VBLENDVPS(result(VCMPPS, Imm(notLess), c.single(infinity), x), x, y, y)
	VORPS(result(VCMPPS, Imm(lessThan), c.single(0), x), y, x) // A word of ones is a NaN.
}

// logOfNormal emits the logarithm of x·2^exponent, for a positive normal number x.
func (c constants) logOfNormal(x reg.VecVirtual, exponent Op) reg.VecVirtual {
	shift := result(VANDPS, c.word(0xff800000), result(VPSUBD, c.word(0x3f3504f3), x))
	e := result(VADDPS, exponent, result(VCVTDQ2PS, result(VPSRAD, Imm(23), shift)))
	z := result(VSUBPS, c.single(1), result(VPSUBD, shift, x))
	s := result(VMULPS, z, z)
	y := c.horner(z, 0x1.204376p-4, -0x1.d7a37p-4, 0x1.de4a34p-4, -0x1.fcba9ep-4, 0x1.23d37ep-3, -0x1.555cap-3,
		0x1.999d58p-3, -0x1.fffff8p-3, 0x1.555554p-2)
	VMULPS(z, y, y)
	VMULPS(s, y, y)
	VFMADD231PS(c.single(-0x1.bd0106p-13), e, y)
	VFMADD231PS(c.single(-0.5), s, y)
	VADDPS(z, y, y)
	VFMADD231PS(c.single(0x1.63p-1), e, y)
	return y
}

// reduceAngles splits the binary64 angles x·scale into quadrants and remainders. A remainder is NaN beyond 2^20.
func (c constants) reduceAngles(x reg.VecVirtual, scale Op) (quadrant, rest reg.VecVirtual) {
	upper := XMM()
	VEXTRACTF128(Imm(1), x, upper)
	quadrants, rests := [2]reg.VecVirtual{YMM(), YMM()}, [2]reg.VecVirtual{YMM(), YMM()}
	for i, half := range []Op{x.AsX(), upper} {
		angle := result(VMULPD, scale, result(VCVTPS2PD, half))
		isBeyond := result(VCMPPD, Imm(notLessOrEq), c.double(1<<20), result(VANDPD, c.quadword(1<<63-1), angle))
		q := result(VMULPD, c.double(0.6366197723675814), angle)
		VROUNDPD(Imm(toNearest), q, q)
		VSUBPD(result(VMULPD, c.double(0x1.921fb544p+0), q), angle, angle)
		VSUBPD(result(VMULPD, c.double(0x1.0b4611a626331p-34), q), angle, angle)
		VCVTPD2PSY(result(VORPD, isBeyond, angle), rests[i].AsX())
		VCVTPD2DQY(q, quadrants[i].AsX())
	}
	VINSERTF128(Imm(1), rests[1].AsX(), rests[0], rests[0])
	VINSERTF128(Imm(1), quadrants[1].AsX(), quadrants[0], quadrants[0])
	return quadrants[0], rests[0]
}

// sincos emits the sine and the cosine of x·scale, as kernel.Specs defines them.
func (c constants) sincos(x reg.VecVirtual, scale Op) (sin, cos reg.VecVirtual) {
	quadrant, r := c.reduceAngles(x, scale)
	s := result(VMULPS, r, r)
	odd := result(VMULPS, s, c.horner(s, 0x1.80ap-19, -0x1.a0690cp-13, 0x1.111182p-7, -0x1.555556p-3))
	VFMADD213PS(r, r, odd)
	even := c.horner(s, 0x1.9a8p-16, -0x1.6c0efap-10, 0x1.55555p-5, -0.5, 1)

	// An odd quadrant swaps the two. The sine is negated in quadrants 2 and 3, and the cosine in 1 and 2.
	swaps := result(VPSLLD, Imm(31), quadrant)
	sinSign := result(VANDPS, c.word(1<<31), result(VPSLLD, Imm(30), quadrant))
	sin, cos = YMM(), YMM()
	VBLENDVPS(swaps, even, odd, sin)
	VBLENDVPS(swaps, odd, even, cos)
	VXORPS(sinSign, sin, sin)
	VXORPS(result(VXORPS, swaps, sinSign), cos, cos)
	return sin, cos
}

func (c constants) sincosKernel() {
	function("sincos8", "func(n int, sin, cos, a *float32, scale float64)")
	Doc("sincos8 stores the sines and cosines of scale times n elements, a multiple of 8. Either result may be nil.")
	n, a, to := word("n"), word("a"), [2]reg.Register{word("sin"), word("cos")}
	scale := result(VBROADCASTSD, Load(Param("scale"), XMM()))
	nan := result(VMOVUPS, c.word(0x7fc00000))
	each(n, func() {
		sin, cos := c.sincos(result(VMOVUPS, at(a, 0)), scale)
		for i, x := range []reg.VecVirtual{sin, cos} {
			skip := fmt.Sprint("skip", i)
			TESTQ(to[i], to[i])
			JZ(LabelRef(skip))
			canonNaN(nan, x)
			VMOVUPS(x, at(to[i], 0))
			ADDQ(Imm(32), to[i])
			Label(skip)
		}
	}, a)
	finish()
}

func (c constants) boxMullerKernel() {
	const evenLanes, oddLanes = 0x88, 0xdd
	function("boxMuller8", "func(pairs int, v *float32)")
	Doc("boxMuller8 turns pairs of uniform numbers, a multiple of 8, into normal ones.")
	pairs, v := word("pairs"), word("v")
	each(pairs, func() {
		first := result(VMOVUPS, at(v, 0))
		u := result(VADDPS, c.single(0x1p-24), result(VSHUFPS, Imm(evenLanes), at(v, 8), first))
		radius := result(VSQRTPS, result(VMULPS, c.single(-2), c.logOfNormal(u, c.single(0))))
		sin, cos := c.sincos(result(VSHUFPS, Imm(oddLanes), at(v, 8), first), c.double(6.283185307179586))
		VMULPS(radius, sin, sin)
		VMULPS(radius, cos, cos)
		VMOVUPS(result(VUNPCKLPS, sin, cos), at(v, 0))
		VMOVUPS(result(VUNPCKHPS, sin, cos), at(v, 8))
		ADDQ(Imm(64), v)
	})
	finish()
}
