package main

import (
	"math"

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

// wideUniform is uniform for AVX-512. It alternates between two vectors of counters to hide the multiplier's latency.
func wideUniform() {
	function("uniform64", "func(n int, dst *float32, counter uint64, key0, key1 uint32)")
	Doc("uniform64 stores n uniform numbers, a positive multiple of 64, from a counter on.")
	const xorOfThree, swapHalves = 0x96, 0xb1
	w := simdWidth{64, ZMM, "uniform64"}
	n, dst, counters := word("n"), word("dst"), ZMM()
	VPBROADCASTQ(word("counter"), counters)
	VPADDQ(w.all("order", 0, 0, 4, 0, 1, 0, 5, 0, 2, 0, 6, 0, 3, 0, 7, 0), counters, counters)
	factors := [2]reg.VecVirtual{w.load(w.all("factor0", 0xD2511F53)), w.load(w.all("factor1", 0xCD9E8D57))}
	increments := [2]Mem{w.all("increment0", 0x9E3779B9), w.all("increment1", 0xBB67AE85)}
	eight, scale := w.all("eight", 8, 0), w.all("scale", math.Float32bits(0x1p-24))
	Label("loop")
	keys := [2]reg.VecVirtual{broadcastParam("key0", ZMM()), broadcastParam("key1", ZMM())}
	var states [2][4]reg.VecVirtual
	for i := range states {
		states[i] = [4]reg.VecVirtual{ZMM(), ZMM(), wideZero(), wideZero()}
		VMOVAPS(counters, states[i][0])
		VPSRLQ(Imm(32), counters, states[i][1])
		VPADDQ(eight, counters, counters)
	}
	for range 10 {
		for i, c := range states {
			for half, key := range keys {
				high, low := ZMM(), ZMM()
				VPMULUDQ(factors[1-half], c[2-2*half], low)
				VPSHUFD(Imm(swapHalves), low, high)
				VPTERNLOGD(Imm(xorOfThree), key, c[2*half+1], high)
				states[i][2*half], states[i][2*half+1] = high, low
			}
		}
		for half, key := range keys {
			VPADDD(increments[half], key, key)
		}
	}
	for _, c := range states {
		for _, interleave := range []func(...Op){VPUNPCKLDQ, VPUNPCKHDQ} {
			x, y := ZMM(), ZMM()
			interleave(c[1], c[0], x)
			interleave(c[3], c[2], y)
			VPUNPCKLQDQ(y, x, x)
			VPSRLD(Imm(8), x, x)
			VCVTDQ2PS(x, x)
			VMULPS(scale, x, x)
			VMOVUPS(x, at(dst, 0))
			ADDQ(Imm(64), dst)
		}
	}
	SUBQ(Imm(64), n)
	JNZ(LabelRef("loop"))
	finish()
}
