package main

import (
	. "github.com/mmcloughlin/avo/build"
	. "github.com/mmcloughlin/avo/operand"
	"github.com/mmcloughlin/avo/reg"
)

// fewRows emits the AVX-512 microkernel of batched decoding. It transposes B in registers, so the loads from memory
// overlap the arithmetic.
func fewRows() {
	const rows = 8
	function("fewRows8x16",
		"func(k int, a, b *float32, bStride int, sums *float32, sumsStride int, ahead uintptr, aheadStep int)")
	Doc("fewRows8x16 multiplies 8 interleaved rows of A by 16 contiguous columns of B, and adds the result to sums.",
		"The depth k is a positive multiple of 16. Each step of k prefetches ahead, and moves it by aheadStep bytes.")
	k, a, b, stride := word("k"), word("a"), word("b"), inBytes("bStride")
	sums, sumsStride := word("sums"), inBytes("sumsStride")
	ahead, aheadStep, column := word("ahead"), word("aheadStep"), GP64()
	var acc [rows]reg.VecVirtual
	for i := range acc {
		acc[i] = ZMM()
		VPXORD(acc[i], acc[i], acc[i])
	}

	Label("loop")
	var v [16]reg.VecVirtual
	MOVQ(b, column)
	for i := range v {
		v[i] = ZMM()
		VMOVUPS(at(column, 0), v[i])
		PREFETCHT1(at(ahead, 0))
		ADDQ(aheadStep, ahead)
		ADDQ(stride, column)
	}
	for step, weights := range transpose16(v) {
		for i := range acc {
			VFMADD231PS_BCST(at(a, step*rows+i), weights, acc[i])
		}
	}
	ADDQ(U32(4*16*rows), a)
	ADDQ(Imm(64), b)
	SUBQ(Imm(16), k)
	JNZ(LabelRef("loop"))

	for i := range acc {
		VADDPS(at(sums, 0), acc[i], acc[i])
		VMOVUPS(acc[i], at(sums, 0))
		ADDQ(sumsStride, sums)
	}
	finish()
}
