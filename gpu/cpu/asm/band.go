package main

import (
	. "github.com/mmcloughlin/avo/build"
	. "github.com/mmcloughlin/avo/operand"
	"github.com/mmcloughlin/avo/reg"
)

// A band is a piece of up to 8 rows of A, each in 3 KiB, so that all stay in the first cache. Their
// lanes take the upper 16 registers.
const bandRows, bandWords = 8, 768

// band makes the sums of dot for several rows, and widens each weight of 16 bits once.
func (r *reader) band() {
	function(r.name("band", r.Name), "func(rows, n, k int, a *uint32, b *byte, stride int, lanes *float32)")
	rows, n, stride := Load(Param("rows"), GP64()), Load(Param("n"), GP64()), Load(Param("stride"), GP64())
	column, lanes, ahead := Load(Param("b"), GP64()), Load(Param("lanes"), GP64()), GP64()
	MOVQ(n, ahead)
	IMULQ(stride, ahead)
	Label("column")
	a, left := Load(Param("a"), GP64()), Load(Param("k"), GP64())
	r.b = GP64()
	MOVQ(column, r.b)
	for i := range 2 * bandRows {
		VMOVUPS(at(lanes, 16*i), holder(i))
	}
	Label("step")
	PREFETCHT1(Mem{Base: r.b, Index: ahead, Scale: 1})
	weights := []reg.VecVirtual{r.numbers(0), r.numbers(32)}
	for row := range bandRows {
		if row > 0 && row%2 == 0 {
			CMPQ(rows, U8(row))
			JLE(LabelRef("next"))
		}
		for i, w := range weights {
			VFMADD231PS(at(a, row*bandWords+16*i), w, holder(2*row+i))
		}
	}
	Label("next")
	ADDQ(U32(128), a)
	ADDQ(U8(64), r.b)
	SUBQ(U8(32), left)
	JNZ(LabelRef("step"))
	for i := range 2 * bandRows {
		VMOVUPS(holder(i), at(lanes, 16*i))
	}
	ADDQ(U32(128*bandRows), lanes)
	ADDQ(stride, column)
	DECQ(n)
	JNZ(LabelRef("column"))
	finish()
}

func (r *reader) foldBand() {
	function("foldBand", "func(n int, lanes, sums *float32)")
	Doc("foldBand adds up one row's lanes of n columns.")
	n, lanes, sums := Load(Param("n"), GP64()), Load(Param("lanes"), GP64()), Load(Param("sums"), GP64())
	Label("column")
	acc := []reg.VecVirtual{YMM(), YMM(), YMM(), YMM()}
	for i, v := range acc {
		VMOVUPS(at(lanes, 8*i), v)
	}
	VMOVSS(r.fold(acc).AsX(), at(sums, 0))
	ADDQ(U32(128*bandRows), lanes)
	ADDQ(U8(4), sums)
	DECQ(n)
	JNZ(LabelRef("column"))
	finish()
}
