package main

import (
	. "github.com/mmcloughlin/avo/build"
	. "github.com/mmcloughlin/avo/operand"
	"github.com/mmcloughlin/avo/reg"
)

// broadcastKernels emits the functions of the binary kernel. An operand with a step of zero repeats one vector.
func broadcastKernels() {
	// VMINPS and VMAXPS return x if the operands are equal or unordered, so only a NaN in y needs care.
	extreme := func(op func(ops ...Op)) func(x, y reg.VecVirtual) {
		return func(x, y reg.VecVirtual) {
			op(x, y, x)
			VCMPPS(Imm(3), y, y, y)
			VORPS(y, x, x)
		}
	}
	one := number("truth", 1)
	compare := func(predicate uint64) func(x, y reg.VecVirtual) {
		return func(x, y reg.VecVirtual) {
			VCMPPS(Imm(predicate), y, x, x)
			VANDPS(one, x, x)
		}
	}
	for _, f := range []struct {
		name, doc string
		body      func(x, y reg.VecVirtual) // emits x = f(x, y)
	}{
		{"binaryPlus8", "a + b", func(x, y reg.VecVirtual) { VADDPS(y, x, x) }},
		{"binaryMinus8", "a - b", func(x, y reg.VecVirtual) { VSUBPS(y, x, x) }},
		{"binaryTimes8", "a·b", func(x, y reg.VecVirtual) { VMULPS(y, x, x) }},
		{"binaryOver8", "a/b", func(x, y reg.VecVirtual) { VDIVPS(y, x, x) }},
		{"binaryLeast8", "min(a, b)", extreme(VMINPS)},
		{"binaryMost8", "max(a, b)", extreme(VMAXPS)},
		{"binaryEqual8", "a == b", compare(0)}, {"binaryNotEqual8", "a != b", compare(4)},
		{"binaryLess8", "a < b", compare(1)}, {"binaryLessOrEqual8", "a <= b", compare(2)},
	} {
		function(f.name, "func(n int, dst, a, b *float32, aStep, bStep int)")
		Doc(f.name + " sets n elements, a multiple of 8, to " + f.doc + ". The steps are bytes per 8 elements.")
		n, dst := Load(Param("n"), GP64()), Load(Param("dst"), GP64())
		a, b := Load(Param("a"), GP64()), Load(Param("b"), GP64())
		aStep, bStep := Load(Param("aStep"), GP64()), Load(Param("bStep"), GP64())
		nan, x, y := broadcast("nan_"+f.name, 0x7fc00000), YMM(), YMM()
		each(n, func() {
			VMOVUPS(at(a, 0), x)
			VMOVUPS(at(b, 0), y)
			f.body(x, y)
			canonNaN(nan, x)
			VMOVUPS(x, at(dst, 0))
			ADDQ(aStep, a)
			ADDQ(bStep, b)
		}, dst)
		finish()
	}
}

// clampKernel emits the piecewise linear functions of the unary kernel.
func clampKernel() {
	function("clamp8", "func(n int, dst, a *float32, scale, shift, low, high float32)")
	Doc("clamp8 sets n elements, a multiple of 8, to scale·a + shift, rounded twice and clamped to",
		"[low, high]. low must not be above high.")
	n, dst, a := Load(Param("n"), GP64()), Load(Param("dst"), GP64()), Load(Param("a"), GP64())
	scale, shift, low, high := scalar("scale"), scalar("shift"), scalar("low"), scalar("high")
	nan, x := broadcast("nan_clamp8", 0x7fc00000), YMM()
	each(n, func() {
		VMULPS(at(a, 0), scale, x)
		VADDPS(shift, x, x)
		VMAXPS(x, low, x) // Both instructions keep x if it equals the limit or is NaN.
		VMINPS(x, high, x)
		canonNaN(nan, x)
		VMOVUPS(x, at(dst, 0))
	}, dst, a)
	finish()
}

// layerNormKernels emits the passes of layernorm that rmsnorm does not have.
func layerNormKernels() {
	function("sum16", "func(n int, a, lanes *float32)")
	Doc("sum16 adds n elements, a multiple of 8, to 16 partial sums.")
	n, a := Load(Param("n"), GP64()), Load(Param("a"), GP64())
	acc := zeros(2)
	lanes(n, func(half int) { VADDPS(at(a, 0), acc[half], acc[half]) }, a)
	addTo(Load(Param("lanes"), GP64()), acc)
	finish()

	function("affine8", "func(n int, v, weight, bias *float32, by float32)")
	Doc("affine8 replaces n elements, a multiple of 8, with fma(by·v, weight, bias).")
	n, v := Load(Param("n"), GP64()), Load(Param("v"), GP64())
	weight, bias, by := Load(Param("weight"), GP64()), Load(Param("bias"), GP64()), scalar("by")
	nan, x, y := broadcast("nan_affine8", 0x7fc00000), YMM(), YMM()
	each(n, func() {
		VMULPS(at(v, 0), by, x)
		VMOVUPS(at(bias, 0), y)
		VFMADD231PS(at(weight, 0), x, y)
		canonNaN(nan, y)
		VMOVUPS(y, at(v, 0))
	}, v, weight, bias)
	finish()
}

// selectKernel emits the selection of the expression kernel.
func selectKernel() {
	function("select8", "func(n int, dst, a, b, c *float32, aStep, bStep, cStep int)")
	Doc("select8 sets n elements, a multiple of 8, to c where a is zero, and to b elsewhere.")
	n, dst, a, b, c := word("n"), word("dst"), word("a"), word("b"), word("c")
	aStep, bStep, cStep := word("aStep"), word("bStep"), word("cStep")
	nan, zero, isZero, x := broadcast("nan_select8", 0x7fc00000), zeros(1)[0], YMM(), YMM()
	each(n, func() {
		VCMPPS(Imm(0), at(a, 0), zero, isZero)
		VMOVUPS(at(b, 0), x)
		VBLENDVPS(isZero, at(c, 0), x, x)
		canonNaN(nan, x)
		VMOVUPS(x, at(dst, 0))
		ADDQ(aStep, a)
		ADDQ(bStep, b)
		ADDQ(cStep, c)
	}, dst)
	finish()
}

// prefetchKernel emits the prefetch of a row that the hardware would not predict.
func prefetchKernel() {
	function("prefetchRow", "func(n int, a *float32)")
	Doc("prefetchRow asks for n elements, at least one, to be loaded into the L2 cache.")
	n, a := word("n"), word("a")
	Label("loop")
	PREFETCHT1(at(a, 0))
	ADDQ(Imm(64), a)
	SUBQ(Imm(16), n)
	JG(LabelRef("loop"))
	RET()
}
