package main

import (
	. "github.com/mmcloughlin/avo/build"
	. "github.com/mmcloughlin/avo/operand"
	"github.com/mmcloughlin/avo/reg"
)

// scores emits the kernel for attention scores: the scaled dot products of one query vector with many key vectors.
// The kernel processes four keys at a time, so that one load of the query serves all four.
func scores() {
	function("scores8", "func(n, dim int, q, keys *float32, width int, scale float32, out *float32)")
	Doc("scores8 sets out[i] to scale times the dot product of q and key i, for n keys that are",
		"width elements apart. dim must be a multiple of 8.")
	n, dim := Load(Param("n"), GP64()), Load(Param("dim"), GP64())
	q, keys := Load(Param("q"), GP64()), Load(Param("keys"), GP64())
	width, scale, out := Load(Param("width"), GP64()), scalar("scale"), Load(Param("out"), GP64())
	SHLQ(Imm(2), width)
	i, left, third := GP64(), GP64(), GP64()
	lo, hi := registerPairs()
	first, second := YMM(), YMM()
	sums := func(label string, rows ...Mem) {
		for j := range rows {
			VXORPS(lo[j], lo[j], lo[j])
			VXORPS(hi[j], hi[j], hi[j])
		}
		XORQ(i, i)
		MOVQ(dim, left)
		Label(label + "pair")
		CMPQ(left, Imm(16))
		JL(LabelRef(label + "single"))
		VMOVUPS(Mem{Base: q, Index: i, Scale: 4}, first)
		VMOVUPS(Mem{Base: q, Index: i, Scale: 4, Disp: 32}, second)
		for j, m := range rows {
			VFMADD231PS(m, first, lo[j])
			VFMADD231PS(m.Offset(32), second, hi[j])
		}
		ADDQ(Imm(16), i)
		ADDQ(Imm(64), keys)
		ADDQ(Imm(64), third)
		SUBQ(Imm(16), left)
		JMP(LabelRef(label + "pair"))
		Label(label + "single")
		TESTQ(left, left)
		JZ(LabelRef(label + "fold"))
		VMOVUPS(Mem{Base: q, Index: i, Scale: 4}, first)
		for j, m := range rows {
			VFMADD231PS(m, first, lo[j])
		}
		Label(label + "fold")
		for j := range rows {
			VADDPS(hi[j], lo[j], lo[j])
		}
		SHLQ(Imm(2), i)
		SUBQ(i, keys)
	}
	byFours(n, out, func() {
		LEAQ(Mem{Base: keys, Index: width, Scale: 2}, third)
		sums("four", Mem{Base: keys}, Mem{Base: keys, Index: width, Scale: 1}, Mem{Base: third},
			Mem{Base: third, Index: width, Scale: 1})
		fold8x4(lo[:], first.AsX())
		VMULPS(scale.AsX(), lo[0].AsX(), lo[0].AsX())
		VMOVUPS(lo[0].AsX(), Mem{Base: out})
		LEAQ(Mem{Base: keys, Index: width, Scale: 4}, keys)
	}, func() {
		sums("one", Mem{Base: keys})
		fold8(lo[0], first)
		VMULSS(scale.AsX(), lo[0].AsX(), lo[0].AsX())
		VMOVSS(lo[0].AsX(), Mem{Base: out})
		ADDQ(width, keys)
	})
}

// registerPairs allocates two accumulator registers for each of four dot products.
func registerPairs() (lo, hi [4]reg.VecVirtual) {
	for j := range lo {
		lo[j], hi[j] = YMM(), YMM()
	}
	return lo, hi
}

func rotate() {
	function("rotate8", "func(n int, x, y, cos, sin *float32)")
	Doc("rotate8 rotates n pairs (x, y) by the given angles. n must be a multiple of 8.")
	n, xs, ys := Load(Param("n"), GP64()), Load(Param("x"), GP64()), Load(Param("y"), GP64())
	cos, sin := Load(Param("cos"), GP64()), Load(Param("sin"), GP64())
	nan, x, y, v := broadcast("nan_rotate8", 0x7fc00000), YMM(), YMM(), YMM()
	each(n, func() {
		VMOVUPS(at(xs, 0), x)
		VMOVUPS(at(ys, 0), y)
		VMULPS(at(sin, 0), y, v)
		VFMSUB231PS(at(cos, 0), x, v)
		canonNaN(nan, v)
		VMOVUPS(v, at(xs, 0))
		VMULPS(at(cos, 0), y, v)
		VFMADD231PS(at(sin, 0), x, v)
		canonNaN(nan, v)
		VMOVUPS(v, at(ys, 0))
	}, xs, ys, cos, sin)
	finish()
}
