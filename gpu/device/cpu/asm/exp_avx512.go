package main

import (
	. "github.com/mmcloughlin/avo/build"
	. "github.com/mmcloughlin/avo/operand"
	"github.com/mmcloughlin/avo/reg"
)

// This file has the AVX-512 versions of the kernels that spend their time in exp. They have the bits of those for AVX2.

// A wideExponential holds the constants of an exponential in registers.
type wideExponential struct {
	log2, high, low, one, minimum, most reg.VecVirtual
	p                                   []reg.VecVirtual
}

func wide(m Mem) reg.VecVirtual {
	v := ZMM()
	VBROADCASTSS(m, v)
	return v
}

func (e exponential) inRegisters() wideExponential {
	w := wideExponential{wide(e.log2), wide(e.high), wide(e.low), wide(e.one), wide(e.minimum), wide(e.most), nil}
	for _, c := range e.p {
		w.p = append(w.p, wide(c))
	}
	w.p = append(w.p, w.one, w.one)
	return w
}

// of returns exp(x) for several vectors whose elements are at most e.most, and destroys them. VSCALEFPS rounds once,
// as the second of the table's two multiplications by a power of two does.
func (e wideExponential) of(xs []reg.VecVirtual) (ps []reg.VecVirtual) {
	var ns []reg.VecVirtual
	var inRange []reg.OpmaskVirtual
	for _, x := range xs {
		n, p, k := ZMM(), ZMM(), K()
		VCMPPS(Imm(notLess), e.minimum, x, k)
		VMULPS(e.log2, x, n)
		VRNDSCALEPS(Imm(0), n, n)
		VFMADD231PS(e.high, n, x)
		VFMADD231PS(e.low, n, x)
		VMOVAPS(e.p[0], p)
		ns, ps, inRange = append(ns, n), append(ps, p), append(inRange, k)
	}
	for _, c := range e.p[1:] {
		for i, x := range xs {
			VFMADD213PS(c, x, ps[i])
		}
	}
	for i, p := range ps {
		VSCALEFPS_Z(ns[i], p, inRange[i], p)
	}
	return ps
}

// sigmoids returns the sigmoids of the vectors at a.
func (e wideExponential) sigmoids(a reg.Register, vectors int) []reg.VecVirtual {
	xs := make([]reg.VecVirtual, vectors)
	for i := range xs {
		xs[i] = ZMM()
		VXORPS(xs[i], xs[i], xs[i])
		VSUBPS(at(a, 16*i), xs[i], xs[i])
		VMINPS(xs[i], e.most, xs[i]) // exp overflows at the limit too. In this order, a NaN stays.
	}
	ps := e.of(xs)
	for _, p := range ps {
		VADDPS(e.one, p, p)
		VDIVPS(p, e.one, p)
	}
	return ps
}

// inWideGroups emits loops over n float32 elements, a multiple of 16. The body handles a group of vectors.
func inWideGroups(n reg.Register, body func(vectors int), pointers ...reg.Register) {
	inGroupsOf([]int{4, 1}, 16, n, body, pointers)
}

func wideExponentialKernels(e exponential) {
	nan := constant("wideNaN", 0x7fc00000)
	store := func(v reg.VecVirtual, to Mem) {
		k := K()
		VCMPPS(Imm(unordered), v, v, k)
		VBROADCASTSS(nan, k, v)
		VMOVUPS(v, to)
	}
	wideSoftmax(e)

	function("swiglu16", "func(n int, dst, a, b *float32)")
	Doc("swiglu16 is swiglu8 for a multiple of 16 elements.")
	n, dst, a, b, w := word("n"), word("dst"), word("a"), word("b"), e.inRegisters()
	inWideGroups(n, func(vectors int) {
		for i, s := range w.sigmoids(a, vectors) {
			VMULPS(at(a, 16*i), s, s)
			VMULPS(at(b, 16*i), s, s)
			store(s, at(dst, 16*i))
		}
	}, dst, a, b)
	finish()

	function("expo16", "func(n int, dst, a *float32)")
	Doc("expo16 is expo8 for a multiple of 16 elements.")
	n, dst, a, w = word("n"), word("dst"), word("a"), e.inRegisters()
	inWideGroups(n, func(vectors int) {
		xs := make([]reg.VecVirtual, vectors)
		for i := range xs {
			xs[i] = ZMM()
			VMINPS(at(a, 16*i), w.most, xs[i])
		}
		for i, y := range w.of(xs) {
			store(y, at(dst, 16*i))
		}
	}, dst, a)
	finish()

	function("swigluBack16", "func(n int, dGate, dUp, gate, up, dy *float32)")
	Doc("swigluBack16 sets n elements, a multiple of 16, of both results of swiglu_back.")
	n, w = word("n"), e.inRegisters()
	dGate, dUp, gate, up, dy := word("dGate"), word("dUp"), word("gate"), word("up"), word("dy")
	inWideGroups(n, func(vectors int) {
		for i, s := range w.sigmoids(gate, vectors) {
			derivative, x := ZMM(), ZMM()
			VSUBPS(s, w.one, derivative)
			VFMADD132PS(at(gate, 16*i), w.one, derivative)
			VMULPS(s, derivative, derivative)
			VMOVUPS(at(dy, 16*i), x)
			VMULPS(at(gate, 16*i), s, s)
			VMULPS(x, s, s)
			store(s, at(dUp, 16*i))
			VMULPS(at(up, 16*i), x, x)
			VMULPS(derivative, x, x)
			store(x, at(dGate, 16*i))
		}
	}, dGate, dUp, gate, up, dy)
	finish()
}

func wideSoftmax(e exponential) {
	function("exp16", "func(n int, dst, a *float32, most float32, lanes *float32)")
	Doc("exp16 sets n elements, a multiple of 16, to exp(a - most), where most is the maximum of a and finite.",
		"It stores 16 partial sums of the results.")
	n, dst, a, most, w, sums := word("n"), word("dst"), word("a"), broadcastParam("most", ZMM()), e.inRegisters(), ZMM()
	VXORPS(sums, sums, sums)
	inWideGroups(n, func(vectors int) {
		xs := make([]reg.VecVirtual, vectors)
		for i := range xs {
			xs[i] = ZMM()
			VMOVUPS(at(a, 16*i), xs[i])
			VSUBPS(most, xs[i], xs[i])
		}
		for i, x := range w.of(xs) {
			VADDPS(x, sums, sums)
			VMOVUPS(x, at(dst, 16*i))
		}
	}, dst, a)
	VMOVUPS(sums, at(word("lanes"), 0))
	finish()

	function("div16", "func(n int, v *float32, by float32)")
	Doc("div16 divides n finite elements, a multiple of 16, by a positive number in place.")
	n, dst = word("n"), word("v")
	by := broadcastParam("by", ZMM())
	inWideGroups(n, func(vectors int) {
		for i := range vectors {
			x := ZMM()
			VMOVUPS(at(dst, 16*i), x)
			VDIVPS(by, x, x)
			VMOVUPS(x, at(dst, 16*i))
		}
	}, dst)
	finish()
}

func wideErrorFunction(e exponential, c erfConstants) {
	function("erf16", "func(n int, dst, a *float32)")
	Doc("erf16 is erf8 for a multiple of 16 elements.")
	const secondIfThird = 0xd8 // This truth table takes the second operand's bits where the third's are set.
	n, dst, a, w, sign, nan := word("n"), word("dst"), word("a"), e.inRegisters(), wide(c.sign), wide(c.nan)
	inWideGroups(n, func(vectors int) {
		xs, ts := make([]reg.VecVirtual, vectors), make([]reg.VecVirtual, vectors)
		for i := range xs {
			xs[i], ts[i] = wideLoad(at(a, 16*i)), ZMM()
			VANDNPS(xs[i], sign, ts[i])
			VFMADD132PS_BCST(c.slope, w.one, ts[i])
			VDIVPS(ts[i], w.one, ts[i])
			VMULPS(xs[i], xs[i], xs[i])
			VXORPS(sign, xs[i], xs[i])
		}
		for i, decayed := range w.of(xs) {
			y := wide(c.coefficients[0])
			for _, coefficient := range c.coefficients[1:] {
				VFMADD213PS_BCST(coefficient, ts[i], y)
			}
			VMULPS(ts[i], y, y)
			VMULPS(decayed, y, y)
			VSUBPS(y, w.one, y)
			VPTERNLOGD(Imm(secondIfThird), sign, wideLoad(at(a, 16*i)), y)
			canonWide(nan, y)
			VMOVUPS(y, at(dst, 16*i))
		}
	}, dst, a)
	finish()
}
