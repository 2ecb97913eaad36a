package main

import (
	. "github.com/mmcloughlin/avo/build"
	. "github.com/mmcloughlin/avo/operand"
	"github.com/mmcloughlin/avo/reg"
)

// A band is a piece of the activation matrix A that fits in the L1 cache: up to 8 rows of 768 float32 values. The
// matmul kernel keeps the partial sums for these rows in the upper 16 ZMM registers, two per row.
const bandRows, bandWords = 8, 768

// band emits a matmul kernel that multiplies up to eight rows of activations by F16 or BF16 weights. Each weight is
// converted to float32 once for all rows. The results are bit-identical to those of the single-row GEMV kernel.
func (r *decoder) band() {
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
		VMOVUPS(at(lanes, 16*i), constRegister(i))
	}
	Label("step")
	PREFETCHT1(Mem{Base: r.b, Index: ahead, Scale: 1})
	weights := []reg.VecVirtual{r.floats(0), r.floats(32)}
	for row := range bandRows {
		if row > 0 && row%2 == 0 {
			CMPQ(rows, U8(row))
			JLE(LabelRef("next"))
		}
		for i, w := range weights {
			VFMADD231PS(at(a, row*bandWords+16*i), w, constRegister(2*row+i))
		}
	}
	Label("next")
	ADDQ(U32(128), a)
	ADDQ(U8(64), r.b)
	SUBQ(U8(32), left)
	JNZ(LabelRef("step"))
	for i := range 2 * bandRows {
		VMOVUPS(constRegister(i), at(lanes, 16*i))
	}
	ADDQ(U32(128*bandRows), lanes)
	ADDQ(stride, column)
	DECQ(n)
	JNZ(LabelRef("column"))
	finish()
}

func (r *decoder) foldBand() {
	function("foldBand", "func(n int, lanes, sums *float32)")
	Doc("foldBand reduces one row's 32 partial sums to a single sum, for each of n columns.")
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
