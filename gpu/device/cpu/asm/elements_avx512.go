package main

import (
	. "github.com/mmcloughlin/avo/build"
	. "github.com/mmcloughlin/avo/operand"
	"github.com/mmcloughlin/avo/reg"
)

// This file has the AVX-512 versions of the arithmetic that a training step spends most time in.

func wideZero() reg.VecVirtual {
	v := ZMM()
	VXORPS(v, v, v)
	return v
}

func wideLoad(m Mem) reg.VecVirtual {
	v := ZMM()
	VMOVUPS(m, v)
	return v
}

// canonWide is canonNaN for AVX-512.
func canonWide(nan, v reg.VecVirtual) {
	k := K()
	VCMPPS(Imm(unordered), v, v, k)
	VMOVAPS(nan, k, v)
}

func wideElementKernels() {
	nan := constant("wideElementNaN", 0x7fc00000)
	wideArithmetic("plus", "a + b", VADDPS, nan)
	wideArithmetic("minus", "a - b", VSUBPS, nan)
	wideArithmetic("times", "a·b", VMULPS, nan)
	addRows(nan)
	softmaxGradient(nan)
	wideMaximum()
}

func wideArithmetic(name, doc string, op func(...Op), canonical Mem) {
	for _, operand := range []struct{ suffix, kind string }{{"16", "*float32"}, {"Number16", "float32"}} {
		function(name+operand.suffix, "func(n int, dst, a *float32, b "+operand.kind+")")
		Doc(name + operand.suffix + " sets n elements, a multiple of 16, to " + doc + ".")
		n, dst, a, nan := word("n"), word("dst"), word("a"), wide(canonical)
		pointers := []reg.Register{dst, a}
		second := func(i int) Op { return at(pointers[2], 16*i) }
		if operand.kind == "float32" {
			number := broadcastParam("b", ZMM())
			second = func(int) Op { return number }
		} else {
			pointers = append(pointers, word("b"))
		}
		inWideGroups(n, func(vectors int) {
			for i := range vectors {
				x := wideLoad(at(a, 16*i))
				op(second(i), x, x)
				canonWide(nan, x)
				VMOVUPS(x, at(dst, 16*i))
			}
		}, pointers...)
		finish()
	}
}

func addRows(canonical Mem) {
	function("addRows16", "func(rows, n int, sums *float32, stride int, terms *float32)")
	Doc("addRows16 adds dense rows of n terms, a multiple of 16, to rows of sums that are stride elements apart.")
	rows, sums, stride, terms, nan := word("rows"), word("sums"), inBytes("stride"), word("terms"), wide(canonical)
	Label("row")
	to := GP64()
	MOVQ(sums, to)
	inWideGroups(word("n"), func(vectors int) {
		for i := range vectors {
			PREFETCHT0(Mem{Base: to, Index: stride, Scale: 8, Disp: 64 * i})
			x := wideLoad(at(to, 16*i))
			VADDPS(at(terms, 16*i), x, x)
			canonWide(nan, x)
			VMOVUPS(x, at(to, 16*i))
		}
	}, to, terms)
	ADDQ(stride, sums)
	DECQ(rows)
	JNZ(LabelRef("row"))
	finish()
}

func softmaxGradient(canonical Mem) {
	function("softmaxGradient16", "func(n int, grad, p *float32, projection, by float32)")
	Doc("softmaxGradient16 replaces n elements, a multiple of 16, with ((grad - projection)·by)·p.")
	n, grad, p, nan := word("n"), word("grad"), word("p"), wide(canonical)
	projection, by := broadcastParam("projection", ZMM()), broadcastParam("by", ZMM())
	inWideGroups(n, func(vectors int) {
		for i := range vectors {
			x := wideLoad(at(grad, 16*i))
			VSUBPS(projection, x, x)
			VMULPS(by, x, x)
			VMULPS(at(p, 16*i), x, x)
			canonWide(nan, x)
			VMOVUPS(x, at(grad, 16*i))
		}
	}, grad, p)
	finish()
}

func wideMaximum() {
	function("max16", "func(n int, v *float32) float32")
	Doc("max16 returns the maximum of n elements, a positive multiple of 16, or a NaN if there is one.")
	const ordered = 7
	n, v, numbers := word("n"), word("v"), K()
	most := wideLoad(at(v, 0))
	KXNORW(reg.K0, reg.K0, numbers)
	inWideGroups(n, func(vectors int) {
		for i := 0; i < vectors; i += 2 {
			x, y := wideLoad(at(v, 16*i)), wideLoad(at(v, 16*min(i+1, vectors-1)))
			VCMPPS(Imm(ordered), x, y, numbers, numbers)
			VMAXPS(x, y, x)
			VMAXPS(x, most, most)
		}
	}, v)
	other := ZMM()
	for _, shift := range []uint64{8, 4, 2, 1} {
		VALIGND(Imm(shift), most, most, other)
		VMAXPS(other, most, most)
	}
	KORTESTW(numbers, numbers)
	JCS(LabelRef("done"))
	VPTERNLOGD(Imm(0xff), most, most, most) // A word of ones is a NaN.
	Label("done")
	VMOVAPS(most, reg.Z0)
	VZEROUPPER()
	Store(reg.X0, ReturnIndex(0))
	RET()
}
