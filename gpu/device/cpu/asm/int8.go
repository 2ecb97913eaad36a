package main

import (
	. "github.com/mmcloughlin/avo/build"
	. "github.com/mmcloughlin/avo/operand"
	"github.com/mmcloughlin/avo/reg"
)

func int8Kernels() {
	blocks()
	quantize()
	dotInts()
}

// quantize emits quantQ8, which quantizes blocks of 32 float32 values to int8 with one scale per block. The scale
// comes from the block's largest magnitude. Magnitudes are compared as integer bit patterns, so that a NaN counts as
// larger than any number.
func quantize() {
	magnitude := constant("magnitude", 0x7fffffff)
	function("quantQ8", "func(n int, v *float32, dst *uint32) int")
	Doc("quantQ8 quantizes up to n blocks to Q8 and returns how many remain. It stops at a block",
		"that has a non-finite element, or a zero or subnormal scale.")
	n, v, dst := Load(Param("n"), GP64()), Load(Param("v"), GP64()), Load(Param("dst"), GP64())
	var x [4]reg.VecVirtual
	for i := range x {
		x[i] = YMM()
	}
	m, t, order := YMM(), YMM(), YMM()
	bits, limit := GP32(), XMM()
	MOVL(U32(0x42fe0000), bits) // 127.0 as a float32, the largest quantized value
	VMOVD(bits, limit)
	turn := GLOBL("turn", RODATA|NOPTR)
	for i, w := range []uint32{0, 4, 1, 5, 2, 6, 3, 7} {
		DATA(4*i, U32(w))
	}
	VMOVDQU(turn, order)
	Label("loop")
	TESTQ(n, n)
	JZ(LabelRef("done"))
	VPXOR(m, m, m)
	for i := range x {
		VMOVUPS(at(v, 8*i), x[i])
		VPAND(magnitude, x[i], t)
		VPMAXUD(t, m, m)
	}
	VEXTRACTI128(Imm(1), m, t.AsX())
	VPMAXUD(t.AsX(), m.AsX(), m.AsX())
	for _, shuffle := range []uint64{0x4e, 0xb1} {
		VPSHUFD(Imm(shuffle), m.AsX(), t.AsX())
		VPMAXUD(t.AsX(), m.AsX(), m.AsX())
	}
	VMOVD(m.AsX(), bits)
	CMPL(bits, U32(0x7f800000))
	JAE(LabelRef("done"))
	VDIVSS(limit, m.AsX(), m.AsX())
	VMOVD(m.AsX(), bits)
	CMPL(bits, U32(0x00800000))
	JB(LabelRef("done"))
	MOVL(bits, Mem{Base: dst})
	VBROADCASTSS(m.AsX(), m)
	for i := range x {
		VDIVPS(m, x[i], x[i])
		VCVTPS2DQ(x[i], x[i])
	}
	VPACKSSDW(x[1], x[0], x[0])
	VPACKSSDW(x[3], x[2], x[2])
	VPACKSSWB(x[2], x[0], x[0])
	VPERMD(x[0], order, x[0])
	VMOVDQU(x[0], Mem{Base: dst, Disp: 4})
	ADDQ(U32(128), v)
	ADDQ(Imm(36), dst)
	DECQ(n)
	JMP(LabelRef("loop"))
	Label("done")
	Store(n, ReturnIndex(0))
	finish()
}

func dotInts() {
	function("dotI8", "func(n, k int, a, b *byte, stride int, sums *int32)")
	Doc("dotI8 sets n sums to the dot products of a with rows of b that are stride bytes apart.",
		"The length k must be a multiple of 16.")
	n, k := Load(Param("n"), GP64()), Load(Param("k"), GP64())
	a, b := Load(Param("a"), GP64()), Load(Param("b"), GP64())
	stride, sums := Load(Param("stride"), GP64()), Load(Param("sums"), GP64())
	i, low := GP64(), GP64()
	acc := []reg.VecVirtual{YMM(), YMM(), YMM(), YMM()}
	x, v := YMM(), YMM()
	rows := func(label string, at ...Mem) {
		for _, r := range acc[:len(at)] {
			VPXOR(r, r, r)
		}
		XORQ(i, i)
		Label(label + "step")
		VPMOVSXBW(Mem{Base: a, Index: i, Scale: 1}, x)
		for j, m := range at {
			VPMOVSXBW(m, v)
			VPMADDWD(x, v, v)
			VPADDD(v, acc[j], acc[j])
		}
		ADDQ(Imm(16), i)
		ADDQ(Imm(16), b)
		ADDQ(Imm(16), low)
		CMPQ(i, k)
		JL(LabelRef(label + "step"))
		SUBQ(k, b)
	}
	byFours(n, sums, func() {
		LEAQ(Mem{Base: b, Index: stride, Scale: 2}, low)
		rows("four", Mem{Base: b}, Mem{Base: b, Index: stride, Scale: 1}, Mem{Base: low},
			Mem{Base: low, Index: stride, Scale: 1})
		VPHADDD(acc[1], acc[0], acc[0])
		VPHADDD(acc[3], acc[2], acc[2])
		VPHADDD(acc[2], acc[0], acc[0])
		VEXTRACTI128(Imm(1), acc[0], v.AsX())
		VPADDD(v.AsX(), acc[0].AsX(), acc[0].AsX())
		VMOVDQU(acc[0].AsX(), Mem{Base: sums})
		LEAQ(Mem{Base: b, Index: stride, Scale: 4}, b)
	}, func() {
		rows("one", Mem{Base: b})
		VEXTRACTI128(Imm(1), acc[0], v.AsX())
		VPADDD(v.AsX(), acc[0].AsX(), acc[0].AsX())
		for _, shuffle := range []uint64{0x4e, 0xb1} {
			VPSHUFD(Imm(shuffle), acc[0].AsX(), v.AsX())
			VPADDD(v.AsX(), acc[0].AsX(), acc[0].AsX())
		}
		VMOVD(acc[0].AsX(), Mem{Base: sums})
		ADDQ(stride, b)
	})
}

// byFours emits the outer loops and the return of a kernel that writes n 32-bit results to out. The callback four
// emits code that computes four results at once. The callback one emits code for a single leftover result.
func byFours(n, out reg.Register, four, one func()) {
	Label("four")
	CMPQ(n, Imm(4))
	JL(LabelRef("one"))
	four()
	ADDQ(Imm(16), out)
	SUBQ(Imm(4), n)
	JMP(LabelRef("four"))
	Label("one")
	TESTQ(n, n)
	JZ(LabelRef("end"))
	one()
	ADDQ(Imm(4), out)
	DECQ(n)
	JMP(LabelRef("one"))
	Label("end")
	finish()
}
