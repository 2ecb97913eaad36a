package main

import (
	"fmt"

	. "github.com/mmcloughlin/avo/build"
	. "github.com/mmcloughlin/avo/operand"
	"github.com/mmcloughlin/avo/reg"
)

// interleaved is the number of vectors that a polynomial is evaluated for at once. One chain of dependent FMAs is
// longer than the CPU can look ahead, so the chains must alternate in the instruction stream.
const interleaved = 6

// inGroups emits loops over n float32 elements, a multiple of 8. The body handles a group of vectors, whose size is odd
// only for the last one.
func inGroups(n reg.Register, body func(vectors int), pointers ...reg.Register) {
	inGroupsOf([]int{interleaved, 4, 2, 1}, 8, n, body, pointers)
}

// inGroupsOf emits one loop for each group size, in order. A size counts vectors of the given number of float32 lanes.
func inGroupsOf(sizes []int, lanes int, n reg.Register, body func(vectors int), pointers []reg.Register) {
	for _, vectors := range sizes {
		again, done := fmt.Sprint("group", vectors), fmt.Sprint("after", vectors)
		Label(again)
		CMPQ(n, Imm(uint64(lanes*vectors)))
		JL(LabelRef(done))
		body(vectors)
		for _, p := range pointers {
			ADDQ(U32(4*lanes*vectors), p)
		}
		SUBQ(Imm(uint64(lanes*vectors)), n)
		JMP(LabelRef(again))
		Label(done)
	}
}

// horner emits the evaluation of one polynomial at several points.
func horner(xs []reg.VecVirtual, coefficients []Mem) (ps []reg.VecVirtual) {
	for range xs {
		ps = append(ps, YMM())
		VMOVUPS(coefficients[0], ps[len(ps)-1])
	}
	for _, c := range coefficients[1:] {
		k := YMM()
		VMOVUPS(c, k)
		for i, x := range xs {
			VFMADD213PS(k, x, ps[i])
		}
	}
	return ps
}

// A decay emits exp(x) for x <= 0 with fewer instructions than exponential.apply, and the same bits. NaN gives zero.
type decay struct {
	exponential
	magic, unscale Mem
}

func newDecay(e exponential) decay {
	// Adding magic rounds to an integer n, and leaves the exponent field of 2^(n+64) in the low bits. That power is
	// never subnormal, so only the multiplication by unscale rounds.
	return decay{e, number("magic", 0x1.8p23+127+64), number("unscale", 0x1p-64)}
}

// of returns the results in new registers. The scratch memory must have room for all of xs.
func (d decay) of(xs []reg.VecVirtual, scratch Mem) []reg.VecVirtual {
	for i, x := range xs {
		inRange, n, power := YMM(), YMM(), YMM()
		VCMPPS(Imm(13), d.minimum, x, inRange)
		VANDPS(inRange, x, x)
		VMULPS(d.log2, x, n)
		VADDPS(d.magic, n, n)
		VPSLLD(Imm(23), n, power)
		VANDPS(inRange, power, power)
		VMOVUPS(power, scratch.Offset(32*i))
		VSUBPS(d.magic, n, n)
		VFMADD231PS(d.high, n, x)
		VFMADD231PS(d.low, n, x)
	}
	ps := horner(xs, append(d.p[:len(d.p):len(d.p)], d.one, d.one))
	for i, p := range ps {
		VMULPS(scratch.Offset(32*i), p, p)
	}
	for _, p := range ps {
		VMULPS(d.unscale, p, p)
	}
	return ps
}

func softmax(d decay) {
	function("exp8", "func(n int, v *float32, most float32, lanes *float32)")
	Doc("exp8 replaces n elements, a multiple of 8, with exp(v - most), where most is their maximum",
		"and finite. It adds the results to 16 partial sums.")
	n, v, most, scratch := word("n"), word("v"), scalar("most"), AllocLocal(32*interleaved)
	acc := zeros(2)
	inGroups(n, func(vectors int) {
		xs := make([]reg.VecVirtual, vectors)
		for i := range xs {
			xs[i] = YMM()
			VMOVUPS(at(v, 8*i), xs[i])
			VSUBPS(most, xs[i], xs[i])
		}
		for i, x := range d.of(xs, scratch) {
			VADDPS(x, acc[i%2], acc[i%2])
			VMOVUPS(x, at(v, 8*i))
		}
	}, v)
	addTo(word("lanes"), acc)
	finish()
}

type erfConstants struct {
	sign, slope, magnitude, nan Mem
	coefficients                []Mem
}

func newErfConstants() erfConstants {
	return erfConstants{
		sign: constant("erfSign", 1<<31), slope: number("erfSlope", 0x1.4f740ap-2),
		magnitude: constant("erfMagnitude", 1<<31-1), nan: constant("erfNaN", 0x7fc00000),
		coefficients: []Mem{number("erf0", 0x1.0fb844p+0), number("erf1", -0x1.7401c6p+0),
			number("erf2", 0x1.6be1c6p+0), number("erf3", -0x1.23531cp-2), number("erf4", 0x1.04f20cp-2)},
	}
}

// errorFunction emits erf as in the kernel table.
func errorFunction(d decay, c erfConstants) {
	function("erf8", "func(n int, dst, a *float32)")
	Doc("erf8 sets n elements, a multiple of 8, to erf(v), where v is the element of a.")
	n, dst, a, scratch, one := word("n"), word("dst"), word("a"), AllocLocal(32*interleaved), YMM()
	VMOVUPS(d.one, one)
	inGroups(n, func(vectors int) {
		xs, ts := make([]reg.VecVirtual, vectors), make([]reg.VecVirtual, vectors)
		for i := range xs {
			xs[i] = YMM()
			VMOVUPS(at(a, 8*i), xs[i])
			VMULPS(xs[i], xs[i], xs[i])
			VXORPS(c.sign, xs[i], xs[i])
		}
		for i, e := range d.of(xs, scratch) {
			VMOVUPS(e, scratch.Offset(32*i))
			ts[i] = YMM()
			VMOVUPS(at(a, 8*i), ts[i])
			VANDPS(c.magnitude, ts[i], ts[i])
			VFMADD132PS(c.slope, one, ts[i])
			VDIVPS(ts[i], one, ts[i])
		}
		for i, y := range horner(ts, c.coefficients) {
			t := ts[i]
			VMULPS(t, y, y)
			VMULPS(scratch.Offset(32*i), y, y)
			VSUBPS(y, one, y)
			VANDPS(c.magnitude, y, y)
			VMOVUPS(at(a, 8*i), t)
			VANDPS(c.sign, t, t)
			VORPS(t, y, y)
			VCMPPS(Imm(3), y, y, t)
			VBLENDVPS(t, c.nan, y, y)
			VMOVUPS(y, at(dst, 8*i))
		}
	}, dst, a)
	finish()
}

func extremum(name, what string, op func(...Op)) {
	function(name, "func(n int, v *float32) float32")
	Doc(name + " returns the " + what + " of n elements, at least 8, or a NaN if there is one.")
	n, v := word("n"), word("v")
	most, none, x, y := []reg.VecVirtual{YMM(), YMM()}, YMM(), YMM(), YMM()
	for _, m := range most { // The last vector may overlap the one before it.
		VMOVUPS(Mem{Base: v, Index: n, Scale: 4, Disp: -32}, m)
	}
	VCMPPS(Imm(3), most[0], most[0], none)
	inGroups(n, func(vectors int) {
		for i := 0; i < vectors; i += 2 {
			VMOVUPS(at(v, 8*i), x)
			VMOVUPS(at(v, 8*min(i+1, vectors-1)), y)
			op(x, most[0], most[0])
			op(y, most[1], most[1])
			VCMPPS(Imm(3), x, y, x)
			VORPS(x, none, none)
		}
	}, v)
	m, t := most[0].AsX(), x.AsX()
	op(most[1], most[0], most[0])
	VEXTRACTF128(Imm(1), most[0], t)
	op(t, m, m)
	VMOVHLPS(m, m, t)
	op(t, m, m)
	VMOVSHDUP(m, t)
	op(t, m, m)
	VTESTPS(none, none)
	JZ(LabelRef("done"))
	VPCMPEQD(m, m, m) // A word of ones is a NaN.
	Label("done")
	VZEROUPPER()
	Store(m, ReturnIndex(0))
	RET()
}
