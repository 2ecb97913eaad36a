package main

import (
	"math"

	. "github.com/mmcloughlin/avo/build"
	. "github.com/mmcloughlin/avo/operand"
	"github.com/mmcloughlin/avo/reg"
)

// constant emits a read-only vector of eight 32-bit words that all equal bits, and returns its address.
func constant(name string, bits uint32) Mem {
	m := GLOBL(name, RODATA|NOPTR)
	for i := range 8 {
		DATA(4*i, U32(bits))
	}
	return m
}

func number(name string, v float32) Mem { return constant(name, math.Float32bits(v)) }

// An exponential holds the addresses of the constants for a polynomial approximation of exp(x). The kernel
// specification (kernel.Specs) defines the approximation, so that all backends compute the same bits.
type exponential struct {
	log2, high, low, one, minimum, most, inf, bias Mem
	p                                              []Mem
}

func newExponential() exponential {
	return exponential{
		log2: number("log2", 0x1.715476p+0),
		high: number("high", -0x1.62e4p-1), low: number("low", -0x1.7f7d1cp-20),
		one: number("one", 1), minimum: number("least", -104), most: number("most", 89),
		inf: number("inf", float32(math.Inf(1))), bias: constant("bias", 127),
		p: []Mem{
			number("p0", 0x1.694p-10), number("p1", 0x1.125edcp-7), number("p2", 0x1.555b5ap-5),
			number("p3", 0x1.55545p-3), number("p4", 0x1.fffff6p-2),
		},
	}
}

// apply emits code that replaces x with exp(x).
func (e exponential) apply(x reg.VecVirtual) {
	n, p, under, over, i, j := YMM(), YMM(), YMM(), YMM(), YMM(), YMM()
	VCMPPS(Imm(1), e.minimum, x, under)
	VCMPPS(Imm(14), e.most, x, over)
	VMULPS(e.log2, x, n)
	VROUNDPS(Imm(0), n, n)
	VFMADD231PS(e.high, n, x)
	VFMADD231PS(e.low, n, x)
	VMOVUPS(e.p[0], p)
	for _, c := range append(e.p[1:], e.one, e.one) {
		VFMADD213PS(c, x, p)
	}
	VCVTPS2DQ(n, i)
	VPSRAD(Imm(1), i, j)
	VPSUBD(j, i, i)
	for _, power := range []reg.VecVirtual{j, i} {
		VPADDD(e.bias, power, power)
		VPSLLD(Imm(23), power, power)
		VMULPS(power, p, p)
	}
	VANDNPS(p, under, p)
	VBLENDVPS(over, e.inf, p, x)
}

// each emits a loop over n float32 elements, where n is a multiple of 8. Each iteration runs the code that body emits
// and then advances every pointer by eight elements.
func each(n reg.Register, body func(), pointers ...reg.Register) {
	Label("loop")
	TESTQ(n, n)
	JZ(LabelRef("done"))
	body()
	for _, p := range pointers {
		ADDQ(Imm(32), p)
	}
	SUBQ(Imm(8), n)
	JMP(LabelRef("loop"))
	Label("done")
}

// lanes emits a reduction loop over n float32 elements, eight per step. The reduction keeps 16 partial sums in two
// vector registers. Steps alternate between the two, and body receives the index (0 or 1) of the one to update.
func lanes(n reg.Register, body func(half int), pointers ...reg.Register) {
	Label("loop")
	for half := range 2 {
		TESTQ(n, n)
		JZ(LabelRef("done"))
		body(half)
		for _, p := range pointers {
			ADDQ(Imm(32), p)
		}
		SUBQ(Imm(8), n)
	}
	JMP(LabelRef("loop"))
	Label("done")
}

// fold8 emits code that sums the eight float32 values in v into its lowest SIMD lane, using t as scratch. The order
// of the additions is fixed by the kernel specification (kernel.Specs), because it affects rounding.
func fold8(v, t reg.VecVirtual) {
	VEXTRACTF128(Imm(1), v, t.AsX())
	VADDPS(t.AsX(), v.AsX(), v.AsX())
	VMOVHLPS(v.AsX(), v.AsX(), t.AsX())
	VADDPS(t.AsX(), v.AsX(), v.AsX())
	VMOVSHDUP(v.AsX(), t.AsX())
	VADDSS(t.AsX(), v.AsX(), v.AsX())
}

func scalar(name string) reg.VecVirtual { return broadcastParam(name, YMM()) }

func broadcastParam(name string, v reg.VecVirtual) reg.VecVirtual {
	p, err := Param(name).Resolve()
	if err != nil {
		panic(err)
	}
	VBROADCASTSS(p.Addr, v)
	return v
}

func dot() {
	function("dot16", "func(n int, a, b, lanes *float32)")
	Doc("dot16 adds the products of n elements of a and b, a multiple of 8, to 16 partial sums.")
	n, a, b := Load(Param("n"), GP64()), Load(Param("a"), GP64()), Load(Param("b"), GP64())
	acc, v := zeros(2), YMM()
	lanes(n, func(half int) {
		VMOVUPS(at(a, 0), v)
		VFMADD231PS(at(b, 0), v, acc[half])
	}, a, b)
	addTo(Load(Param("lanes"), GP64()), acc)
	finish()
}

func quotient() {
	function("div8", "func(n int, v *float32, by float32)")
	Doc("div8 divides n elements, a multiple of 8, by a scalar in place.")
	n, v, by := Load(Param("n"), GP64()), Load(Param("v"), GP64()), scalar("by")
	nan, x := broadcast("nan1", 0x7fc00000), YMM()
	each(n, func() {
		VMOVUPS(at(v, 0), x)
		VDIVPS(by, x, x)
		canonNaN(nan, x)
		VMOVUPS(x, at(v, 0))
	}, v)
	finish()
}

func scaled() {
	function("scaled8", "func(n int, dst, a, b *float32, by float32)")
	Doc("scaled8 sets n elements, a multiple of 8, to (by·a)·b.")
	n, dst := Load(Param("n"), GP64()), Load(Param("dst"), GP64())
	a, b, by := Load(Param("a"), GP64()), Load(Param("b"), GP64()), scalar("by")
	nan, x := broadcast("nan2", 0x7fc00000), YMM()
	each(n, func() {
		VMULPS(at(a, 0), by, x)
		VMULPS(at(b, 0), x, x)
		canonNaN(nan, x)
		VMOVUPS(x, at(dst, 0))
	}, dst, a, b)
	finish()
}

func swiglu(e exponential) {
	sign := constant("sign", 1<<31)
	function("swiglu8", "func(n int, dst, a, b *float32)")
	Doc("swiglu8 sets n elements, a multiple of 8, to (a·sigmoid(a))·b.")
	n, dst := Load(Param("n"), GP64()), Load(Param("dst"), GP64())
	a, b := Load(Param("a"), GP64()), Load(Param("b"), GP64())
	nan, x, one := broadcast("nan3", 0x7fc00000), YMM(), YMM()
	each(n, func() {
		VMOVUPS(at(a, 0), x)
		VXORPS(sign, x, x)
		e.apply(x)
		VMOVUPS(e.one, one)
		VADDPS(one, x, x)
		VDIVPS(x, one, x)
		VMULPS(at(a, 0), x, x)
		VMULPS(at(b, 0), x, x)
		canonNaN(nan, x)
		VMOVUPS(x, at(dst, 0))
	}, dst, a, b)
	finish()
}
