package main

import (
	. "github.com/mmcloughlin/avo/build"
	. "github.com/mmcloughlin/avo/operand"
	"github.com/mmcloughlin/avo/reg"
)

// uniform emits Philox4x32-10 for four counters at a time. Each has a 64-bit lane, of which only the lower half counts.
func uniform() {
	function("uniform16", "func(n int, dst *float32, counters *[4]uint64, keys *[10][2]uint32)")
	Doc("uniform16 stores n uniform numbers, a multiple of 16, given the keys of the ten rounds and the first",
		"four counters in the order 0, 2, 1, 3.")
	n, dst, keys, counters, four := word("n"), word("dst"), word("keys"), YMM(), YMM()
	VMOVDQU(at(word("counters"), 0), counters)
	VPSRLQ(Imm(32), broadcast("philoxStep", 4), four)
	factors := [2]reg.VecVirtual{broadcast("philox0", 0xD2511F53), broadcast("philox1", 0xCD9E8D57)}
	scale := number("philoxScale", 0x1p-24)
	Label("loop")
	c := [4]reg.VecVirtual{counters, YMM(), zeros(1)[0], zeros(1)[0]}
	VPSRLQ(Imm(32), counters, c[1])
	for round := range 10 {
		next, key := [4]reg.VecVirtual{YMM(), YMM(), YMM(), YMM()}, YMM()
		for half := range 2 {
			high, low := next[2*half], next[2*half+1]
			VPMULUDQ(factors[1-half], c[2-2*half], low)
			VPBROADCASTD(at(keys, 2*round+half), key)
			VPXOR(c[2*half+1], key, key)
			VPSRLQ(Imm(32), low, high)
			VPXOR(key, high, high)
		}
		c = next
	}
	for i, interleave := range []func(...Op){VPUNPCKLDQ, VPUNPCKHDQ} {
		x, y := YMM(), YMM()
		interleave(c[1], c[0], x)
		interleave(c[3], c[2], y)
		VPUNPCKLQDQ(y, x, x)
		VPSRLD(Imm(8), x, x)
		VCVTDQ2PS(x, x)
		VMULPS(scale, x, x)
		VMOVUPS(x, at(dst, 8*i))
	}
	VPADDQ(four, counters, counters)
	ADDQ(Imm(64), dst)
	SUBQ(Imm(16), n)
	JNZ(LabelRef("loop"))
	finish()
}
