package main

import (
	"fmt"

	. "github.com/mmcloughlin/avo/build"
	. "github.com/mmcloughlin/avo/operand"
	"github.com/mmcloughlin/avo/reg"
)

// A tiled emits the AVX-512 microkernel of large matmuls. It always computes 6 × 64 sums, and stores only those that
// are wanted, so no other kernel is needed for the edges.
type tiled struct {
	columnMajor bool // the layout of A
	acc         [6][4]reg.VecVirtual
}

func tiledKernels() {
	new(tiled).emit("tiledRowMajor")
	(&tiled{columnMajor: true}).emit("tiledColumnMajor")
	transposeWide()
	fewRows()
}

func (t *tiled) emit(name string) {
	function(name, "func(k int, a *float32, aStride int, b *float32, rows int, columns uint64, "+
		"sums *float32, sumsStride int, to *float32, toStride, flags int, alpha, beta float32, bias *float32, "+
		"ahead uintptr, aheadApart, aheadStep int)")
	Doc(name + " is a tiledKernel.")
	for i := range t.acc {
		for j := range t.acc[i] {
			t.acc[i][j] = wideZero()
		}
	}
	t.multiply()
	t.epilogue(name)
	finish()
}

// multiply emits the loops over k. A prefetch from memory holds a fill buffer that the stream of B needs, so the
// prefetches are spread over the loop: the first passes ask for a row of the output each, and the others for A.
func (t *tiled) multiply() {
	const unrolled, stepsAhead = 8, 6
	k, panel, stride := word("k"), word("k"), inBytes("aStride")
	SHLQ(Imm(6), panel)
	a, panels := rowPointers(word("a"), stride), rowPointers(word("b"), panel)
	b, x := [4]reg.VecVirtual{ZMM(), ZMM(), ZMM(), ZMM()}, ZMM()
	steps := func(n int) {
		for u := range n {
			for j, v := range b {
				VMOVUPS(rowOf(panels, panel, j).Offset(64*u), v)
				PREFETCHT0(rowOf(panels, panel, j).Offset(64 * (u + stepsAhead)))
			}
			for i, row := range t.acc {
				if t.columnMajor {
					VBROADCASTSS(at(a[0], i), x)
				} else {
					VBROADCASTSS(rowOf(a, stride, i).Offset(4*u), x)
				}
				for j, v := range b {
					VFMADD231PS(x, v, row[j])
				}
			}
			if t.columnMajor {
				ADDQ(stride, a[0])
			}
		}
		for i := range panels {
			ADDQ(U32(64*n), panels[i])
			if !t.columnMajor {
				ADDQ(U32(4*n), a[i])
			}
		}
	}

	rows, to, toStride := word("rows"), word("to"), inBytes("toStride")
	Label("first")
	CMPQ(k, Imm(unrolled))
	JL(LabelRef("rest"))
	for j := range b {
		PREFETCHT1(at(to, 16*j+15))
	}
	ADDQ(toStride, to)
	steps(unrolled)
	SUBQ(Imm(unrolled), k)
	DECQ(rows)
	JNZ(LabelRef("first"))

	Label("rest")
	ahead, apart, step := word("ahead"), inBytes("aheadApart"), inBytes("aheadStep")
	loop(k, unrolled, func(n int) {
		PREFETCHT1(Mem{Base: ahead})
		PREFETCHT1(Mem{Base: ahead, Index: apart, Scale: 1})
		ADDQ(step, ahead)
		steps(n)
	})
}

func (t *tiled) epilogue(name string) {
	masks := [4]reg.OpmaskVirtual{K(), K(), K(), K()}
	KMOVQ(word("columns"), masks[0])
	for j := 1; j < len(masks); j++ {
		KSHIFTRQ(Imm(uint64(16*j)), masks[0], masks[j])
	}
	rows, flags, bias := word("rows"), word("flags"), word("bias")
	sums, sumsStride, to, toStride := word("sums"), inBytes("sumsStride"), word("to"), inBytes("toStride")
	alpha, beta, zero := broadcastParam("alpha", ZMM()), broadcastParam("beta", ZMM()), wideZero()
	nan := wide(constant("nan_"+name, 0x7fc00000))
	for i, row := range t.acc {
		step := func(skip func(Op), flag uint32, label string, do func(j int, v reg.VecVirtual)) {
			label = fmt.Sprint(label, i)
			TESTQ(U32(flag), flags)
			skip(LabelRef(label))
			for j, v := range row {
				do(j, v)
			}
			Label(label)
		}
		// The total starts from +0, which matters if the sum is -0.
		step(JNZ, addSums, "started", func(_ int, v reg.VecVirtual) { VADDPS(zero, v, v) })
		step(JZ, addSums, "summed", func(j int, v reg.VecVirtual) { VADDPS(at(sums, 16*j), v, masks[j], v) })
		step(JZ, timesAlpha, "scaled", func(_ int, v reg.VecVirtual) { VMULPS(alpha, v, v) })
		step(JZ, addResidual, "added", func(j int, v reg.VecVirtual) { VFMADD231PS(at(to, 16*j), beta, masks[j], v) })
		step(JZ, addColumnBias, "biased", func(j int, v reg.VecVirtual) { VADDPS(at(bias, 16*j), v, masks[j], v) })
		step(JZ, lastBlock, "canonical", func(_ int, v reg.VecVirtual) { canonWide(nan, v) })
		for j, v := range row {
			VMOVUPS(v, masks[j], at(to, 16*j))
		}
		ADDQ(sumsStride, sums)
		ADDQ(toStride, to)
		DECQ(rows)
		JZ(LabelRef("stored"))
	}
	Label("stored")
}

func transposeWide() {
	function("transposeRows16", "func(n int, from *float32, fromStride int, to *float32, toStride, ahead int)")
	Doc("transposeRows16 transposes 16 rows of n elements, a positive multiple of 16. With each load, it prefetches",
		"what is ahead elements farther on.")
	n, from, stride, to, toStride := word("n"), word("from"), inBytes("fromStride"), word("to"), inBytes("toStride")
	ahead, row := word("ahead"), GP64()
	Label("loop")
	var v [16]reg.VecVirtual
	MOVQ(from, row)
	for i := range v {
		v[i] = ZMM()
		VMOVUPS(at(row, 0), v[i])
		PREFETCHT1(Mem{Base: row, Index: ahead, Scale: 4})
		ADDQ(stride, row)
	}
	for _, column := range transpose16(v) {
		VMOVUPS(column, at(to, 0))
		ADDQ(toStride, to)
	}
	ADDQ(Imm(64), from)
	SUBQ(Imm(16), n)
	JNZ(LabelRef("loop"))
	finish()
}
