package main

import (
	"fmt"

	. "github.com/mmcloughlin/avo/build"
	. "github.com/mmcloughlin/avo/operand"
	"github.com/mmcloughlin/avo/reg"
)

// binaryKernels emits the elementwise kernels with two operands.
func binaryKernels() {
	for _, f := range []struct {
		name, doc string
		op        func(ops ...Op)
	}{
		{"add8", "the sum of a and b", VADDPS},
		{"mul8", "the product of a and b", VMULPS},
	} {
		function(f.name, "func(n int, dst, a, b *float32)")
		Doc(f.name + " sets n elements, a multiple of 8, to " + f.doc + ".")
		n, dst := Load(Param("n"), GP64()), Load(Param("dst"), GP64())
		a, b := Load(Param("a"), GP64()), Load(Param("b"), GP64())
		nan, x := broadcast("nan_"+f.name, 0x7fc00000), YMM()
		each(n, func() {
			VMOVUPS(at(a, 0), x)
			f.op(at(b, 0), x, x)
			canonNaN(nan, x)
			VMOVUPS(x, at(dst, 0))
		}, dst, a, b)
		finish()
	}
}

// activations emits the elementwise kernels with one operand.
func activations(e exponential) {
	sign := constant("minus", 1<<31)
	c5, c88 := number("gelu0", 0x1.6e4e26p-5), number("gelu1", 0x1.988454p+0)
	// sigmoid replaces x by 1/(1 + exp(-x)).
	sigmoid := func(x reg.VecVirtual) {
		one := YMM()
		VXORPS(sign, x, x)
		e.apply(x)
		VMOVUPS(e.one, one)
		VADDPS(one, x, x)
		VDIVPS(x, one, x)
	}
	for _, f := range []struct {
		name, doc string
		body      func(x, v reg.VecVirtual) // emits x = activation(x); register v holds a copy of the input
	}{
		{"relu8", "v > 0 ? v : 0", func(x, v reg.VecVirtual) {
			zero := YMM()
			VXORPS(zero, zero, zero)
			VMAXPS(v, zero, x) // a NaN input passes through unchanged
			VADDPS(zero, x, x) // -0 becomes +0
		}},
		{"silu8", "v·sigmoid(v)", func(x, v reg.VecVirtual) {
			sigmoid(x)
			VMULPS(v, x, x)
		}},
		{"gelu8", "v·sigmoid(u) of the kernel table", func(x, v reg.VecVirtual) {
			t := YMM()
			VMULPS(c5, v, t)
			VMULPS(v, v, x)
			VFMADD213PS(v, x, t)
			VMULPS(c88, t, x)
			sigmoid(x)
			VMULPS(v, x, x)
		}},
		{"sigmoid8", "sigmoid(v)", func(x, _ reg.VecVirtual) { sigmoid(x) }},
		{"tanh8", "tanh(v)", func(x, v reg.VecVirtual) { tanh(e, sign, x, v) }},
		{"expo8", "exp(v)", func(x, _ reg.VecVirtual) { e.apply(x) }},
	} {
		function(f.name, "func(n int, dst, a *float32)")
		Doc(f.name + " sets n elements, a multiple of 8, to " + f.doc + ", where v is the element of a.")
		n, dst, a := Load(Param("n"), GP64()), Load(Param("dst"), GP64()), Load(Param("a"), GP64())
		nan, x, v := broadcast("nan_"+f.name, 0x7fc00000), YMM(), YMM()
		each(n, func() {
			VMOVUPS(at(a, 0), v)
			VMOVUPS(v, x)
			f.body(x, v)
			canonNaN(nan, x)
			VMOVUPS(x, at(dst, 0))
		}, dst, a)
		finish()
	}
}

// tanh emits x = tanh(v). It computes both formulas of kernel.Specs, and selects by the magnitude of v.
func tanh(e exponential, sign Mem, x, v reg.VecVirtual) {
	signs, isSmall, s, p := YMM(), YMM(), YMM(), YMM()
	VANDPS(sign, v, signs)
	VXORPS(signs, v, x)
	VCMPPS(Imm(1), number("tanhLimit", 0.625), x, isSmall)
	VADDPS(x, x, x)
	e.apply(x)
	VMOVUPS(e.one, p)
	VADDPS(p, x, x)
	VADDPS(p, p, s)
	VDIVPS(x, s, x)
	VSUBPS(x, p, x)
	VORPS(signs, x, x)
	VMULPS(v, v, s)
	VMOVUPS(number("tanh", -0x1.75e1d4p-8), p)
	for i, c := range []float32{0x1.52269cp-6, -0x1.b83c5ap-5, 0x1.110726p-3, -0x1.555532p-2} {
		VFMADD213PS(number(fmt.Sprint("tanh", i), c), s, p)
	}
	VMULPS(s, p, p)
	VFMADD213PS(v, v, p)
	VBLENDVPS(isSmall, p, x, x)
}
