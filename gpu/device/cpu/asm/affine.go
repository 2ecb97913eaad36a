package main

import (
	. "github.com/mmcloughlin/avo/build"
	. "github.com/mmcloughlin/avo/operand"
	"github.com/mmcloughlin/avo/reg"
)

// affineKernels emits the kernels of gemm_affine.
func affineKernels() {
	quantizeAffine()
	dequantizeAffine()
	affineAVX2()
	affineAVXVNNI()
	affineVNNI()
}

func affineAVX2() {
	lowBytes := constant("lowBytes", 0x00ff00ff)
	function("affine4x16", "func(k int, a *byte, b *uint32, sums *int32, ahead int)")
	Doc("affine4x16 multiplies 4 rows of k unsigned bytes by a panel of weights, and stores rows of sums that are",
		"64 elements apart. It prefetches from ahead bytes after b.")
	// VPMADDUBSW would saturate, so the even and the odd bytes are widened and multiplied apart.
	acc := affineTile(YMM, 2, func(a, b func(i int) Mem, acc [][]reg.VecVirtual) {
		even, odd := []reg.VecVirtual{YMM(), YMM()}, []reg.VecVirtual{YMM(), YMM()}
		for j := range 2 {
			VMOVDQU(b(0).Offset(32*j), odd[j])
			VPSLLW(Imm(8), odd[j], even[j])
			VPSRAW(Imm(8), even[j], even[j])
			VPSRAW(Imm(8), odd[j], odd[j])
		}
		for i, row := range acc {
			low, high, product := YMM(), YMM(), YMM()
			VPBROADCASTD(a(i), high)
			VPAND(lowBytes, high, low)
			VPSRLW(Imm(8), high, high)
			for j, sum := range row {
				VPMADDWD(even[j], low, product)
				VPADDD(product, sum, sum)
				VPMADDWD(odd[j], high, product)
				VPADDD(product, sum, sum)
			}
		}
	})
	storeAffineSums(acc)
}

func affineAVXVNNI() {
	function("affineAVXVNNI4x16", "func(k int, a *byte, b *uint32, sums *int32, ahead int)")
	Doc("affineAVXVNNI4x16 is affine4x16 with AVX-VNNI.")
	storeAffineSums(affineTile(YMM, 2, func(a, b func(i int) Mem, acc [][]reg.VecVirtual) {
		weights := []reg.VecVirtual{YMM(), YMM()}
		for j, w := range weights {
			VMOVDQU(b(0).Offset(32*j), w)
		}
		addAffineProducts(a, YMM(), weights, acc)
	}))
}

// addAffineProducts emits the VNNI products of the weights with each row of A, which it broadcasts into x.
func addAffineProducts(a func(i int) Mem, x reg.VecVirtual, weights []reg.VecVirtual, acc [][]reg.VecVirtual) {
	for i, row := range acc {
		VPBROADCASTD(a(i), x)
		for j, sum := range row {
			VPDPBUSD(weights[j], x, sum)
		}
	}
}

// storeAffineSums emits the end of a microkernel for 4 × 16 sums.
func storeAffineSums(acc [][]reg.VecVirtual) {
	sums := word("sums")
	for i := range 8 {
		VMOVUPS(acc[i/2][i%2], at(sums, i/2*64+i%2*8))
	}
	finish()
}

func affineVNNI() {
	nan := constant("nan_affine", 0x7fc00000)
	function("affineVNNI4x64", "func(k int, a *byte, b *uint32, ahead int, dst *float32, table *uint32, stride int, "+
		"scale float32, zero int32, totals *int32)")
	Doc("affineVNNI4x64 does the work of affine4x16 and dequantizeAffine8 for four panels. The rows of dst have the",
		"stride of the table.")
	// The stores would otherwise wait for memory, which is idle during the multiplications.
	next, apart := word("dst"), inBytes("stride")
	for range 4 {
		for line := range 4 {
			PREFETCHT0(at(next, 16*line))
		}
		ADDQ(apart, next)
	}
	acc := affineTile(ZMM, 4, func(a, b func(i int) Mem, acc [][]reg.VecVirtual) {
		weights, x := []reg.VecVirtual{ZMM(), ZMM(), ZMM(), ZMM()}, ZMM()
		for j, w := range weights {
			VMOVDQU32(b(j), w)
		}
		addAffineProducts(a, x, weights, acc)
	})
	stride, totals := inBytes("stride"), word("totals")
	dst, table := rowPointers(word("dst"), stride), rowPointers(word("table"), stride)
	scale, zero := broadcastParam("scale", ZMM()), broadcastParam("zero", ZMM())
	for j := range 4 {
		factor, zeros, correction, x, unordered := ZMM(), ZMM(), ZMM(), ZMM(), K()
		entry := func(row int) Mem { return rowOf(table, stride, row).Offset(64 * j) }
		VMULPS(entry(0), scale, factor)
		VMOVDQU32(entry(2), zeros)
		VPMULLD(entry(3), zero, correction)
		for i, row := range acc {
			VPMULLD_BCST(at(totals, i), zeros, x)
			VPADDD(correction, x, x)
			VPSUBD(x, row[j], x)
			VCVTDQ2PS(x, x)
			VMULPS(factor, x, x)
			VADDPS(entry(1), x, x)
			VCMPPS(Imm(3), x, x, unordered)
			VBROADCASTSS(nan, unordered, x)
			VMOVUPS(x, rowOf(dst, stride, i).Offset(64*j))
		}
	}
	finish()
}

// affineTile emits the loop of a microkernel whose 4 rows have the given number of vectors, and returns their sums. For
// four steps of k, step gets the address in each row of A and in each panel of B.
func affineTile(
	vector func() reg.VecVirtual, wide int, step func(a, b func(i int) Mem, acc [][]reg.VecVirtual),
) [][]reg.VecVirtual {
	k, stride, panel, ahead := word("k"), word("k"), word("k"), word("ahead")
	SHLQ(Imm(4), panel)
	rows, panels := rowPointers(word("a"), stride), rowPointers(word("b"), panel)
	ADDQ(panels[0], ahead)
	acc := make([][]reg.VecVirtual, 4)
	for i := range 4 * wide {
		v := vector()
		VXORPS(v, v, v)
		acc[i/wide] = append(acc[i/wide], v)
	}
	size := int(acc[0][0].Size())
	Label("loop")
	PREFETCHT1(Mem{Base: ahead})
	step(func(i int) Mem { return rowOf(rows, stride, i) }, func(j int) Mem { return rowOf(panels, panel, j) }, acc)
	for i := range rows {
		ADDQ(Imm(4), rows[i])
		ADDQ(Imm(64), panels[i])
	}
	ADDQ(U32(wide*size/16), ahead)
	SUBQ(Imm(4), k)
	JNZ(LabelRef("loop"))
	return acc
}

func quantizeAffine() {
	function("quantizeAffine8", "func(n int, q *byte, a *float32, scale, zero float32, totals *int32)")
	Doc("quantizeAffine8 converts n elements, a multiple of 8, to unsigned bytes, and stores 8 partial sums of them.")
	n, q, a, scale, zero := word("n"), word("q"), word("a"), scalar("scale"), scalar("zero")
	least, totals, most, x, upper := zeros(1)[0], zeros(1)[0], number("largestByte", 255), YMM(), XMM()
	each(n, func() {
		VMOVUPS(at(a, 0), x)
		PREFETCHT0(at(a, 512)) // The hardware prefetcher stops at each page boundary.
		VDIVPS(scale, x, x)
		VROUNDPS(Imm(0), x, x)
		VADDPS(zero, x, x)
		VMAXPS(least, x, x) // In this order, a NaN becomes 0.
		VMINPS(most, x, x)
		VCVTPS2DQ(x, x)
		VPADDD(x, totals, totals)
		VEXTRACTI128(Imm(1), x, upper)
		VPACKUSDW(upper, x.AsX(), upper)
		VPACKUSWB(upper, upper, upper)
		VMOVQ(upper, at(q, 0))
		ADDQ(Imm(8), q)
	}, a)
	VMOVDQU(totals, at(word("totals"), 0))
	finish()
}

func dequantizeAffine() {
	function("dequantizeAffine8",
		"func(n int, dst *float32, sums *int32, table *uint32, stride int, scale float32, zero, total int32)")
	Doc("dequantizeAffine8 turns n sums, a multiple of 8, into results. The table's rows are stride elements apart.")
	n, dst, sums, stride := word("n"), word("dst"), word("sums"), inBytes("stride")
	table, scale := rowPointers(word("table"), stride), scalar("scale")
	factors := []reg.VecVirtual{scalar("total"), scalar("zero")}
	nan := broadcast("nan_dequantize", 0x7fc00000)
	x, y := YMM(), YMM()
	each(n, func() {
		VMOVDQU(at(sums, 0), x)
		for i, factor := range factors {
			VPMULLD(rowOf(table, stride, 2+i), factor, y)
			VPSUBD(y, x, x)
		}
		VCVTDQ2PS(x, x)
		VMULPS(rowOf(table, stride, 0), scale, y)
		VMULPS(y, x, x)
		VADDPS(rowOf(table, stride, 1), x, x)
		canonNaN(nan, x)
		VMOVUPS(x, at(dst, 0))
	}, dst, sums, table[0], table[1])
	finish()
}
