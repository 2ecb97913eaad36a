package main

import (
	"fmt"

	. "github.com/mmcloughlin/avo/build"
	. "github.com/mmcloughlin/avo/operand"
	"github.com/mmcloughlin/avo/reg"
)

// queryStride must equal the constant of that name in package cpu.
const queryStride = 400

// pageKernels emits the microkernels of attention_packed.
func pageKernels() {
	for rows := 1; rows <= 6; rows++ {
		for _, size := range []int{2, 4} {
			pageProduct{rows: rows, size: size, scores: true}.emit()
			pageProduct{rows: rows, size: size}.emit()
		}
	}
	expandKeys()
	expandValues()
}

// A pageProduct multiplies some rows by one tile of each page. For scores, every page gives 16 new columns. For values,
// the pages continue the sums in the same 16 columns.
type pageProduct struct {
	rows   int
	size   int // bytes in an element of a tile
	scores bool
}

func (p pageProduct) emit() {
	// The prefetch distance is 4 KiB for heads of 64 elements.
	kind, ahead := "Values", 8
	if p.scores {
		kind, ahead = "Scores", 2
	}
	name := fmt.Sprintf("page%sF%dx%d", kind, 8*p.size, p.rows)
	function(name, "func(pages, k int, a *float32, b *byte, offsets *int, out *float32)")
	Doc(name + " is a pageKernel.")
	pages, depth, a, b, offsets, out := word("pages"), word("k"), word("a"), word("b"), word("offsets"), word("out")
	acc, k, tile, next := zeros(2*p.rows), GP64(), GP64(), GP64()
	sum := func(i int) Mem { return at(out, i/2*queryStride+i%2*8) }
	for i := 0; i < len(acc) && !p.scores; i++ {
		VMOVUPS(sum(i), acc[i])
	}
	Label("page")
	MOVQ(depth, k)
	pageAddress(tile, b, offsets, 0)
	pageAddress(next, b, offsets, ahead)
	loop(k, 8, func(steps int) { p.step(steps, a, tile, next, acc) })
	if p.scores {
		for i, r := range acc {
			VMOVUPS(r, sum(i))
			VXORPS(r, r, r)
		}
		ADDQ(Imm(64), out)
		Load(Param("a"), a)
	}
	ADDQ(Imm(8), offsets)
	DECQ(pages)
	JNZ(LabelRef("page"))
	for i := 0; i < len(acc) && !p.scores; i++ {
		VMOVUPS(acc[i], sum(i))
	}
	finish()
}

func (p pageProduct) step(steps int, a, tile, next reg.Register, acc []reg.VecVirtual) {
	for u := range steps {
		if p.size == 2 && u%2 == 1 {
			PREFETCHT0(Mem{Base: next, Disp: 32 * (u - 1)})
		}
		bs := []reg.VecVirtual{YMM(), YMM()}
		for j, r := range bs {
			from := Mem{Base: tile, Disp: (2*u + j) * 8 * p.size}
			if p.size == 2 {
				VCVTPH2PS(from, r)
			} else {
				VMOVUPS(from, r)
			}
		}
		for i := range p.rows {
			x := YMM()
			VBROADCASTSS(at(a, i*queryStride+u), x)
			VFMADD231PS(x, bs[0], acc[2*i])
			VFMADD231PS(x, bs[1], acc[2*i+1])
		}
	}
	ADDQ(U32(4*steps), a)
	ADDQ(U32(16*p.size*steps), tile)
	ADDQ(U32(16*p.size*steps), next)
}

// pageAddress emits the computation of base + offsets[i].
func pageAddress(dst, base, offsets reg.Register, i int) {
	MOVQ(Mem{Base: offsets, Disp: 8 * i}, dst)
	ADDQ(base, dst)
}

// expandEight emits the conversion of eight int8 integers to scaled floats.
func expandEight(from Mem, scale reg.VecVirtual, to Mem) {
	x := YMM()
	VPMOVSXBD(from, x)
	VCVTDQ2PS(x, x)
	VMULPS(scale, x, x)
	VMOVUPS(x, to)
}

func expandKeys() {
	function("expandKeys", "func(pages, dim int, b *byte, offsets *int, out *float32)")
	Doc("expandKeys converts the Q8_0 blocks of keys at the given byte offsets from b to float32.")
	pages, dim, b, offsets, out := word("pages"), word("dim"), word("b"), word("offsets"), word("out")
	ints, scales, next, end := GP64(), GP64(), GP64(), GP64()
	SHLQ(Imm(4), dim)
	Label("page")
	pageAddress(ints, b, offsets, 0)
	pageAddress(next, b, offsets, 4)
	LEAQ(Mem{Base: ints, Index: dim, Scale: 1}, end)
	MOVQ(end, scales)
	PREFETCHT0(Mem{Base: next, Index: dim, Scale: 1})
	Label("group")
	scale := []reg.VecVirtual{YMM(), YMM()}
	for j, r := range scale {
		VCVTPH2PS(Mem{Base: scales, Disp: 16 * j}, r)
	}
	for i := range 64 {
		if i%8 == 0 {
			PREFETCHT0(Mem{Base: next, Disp: 8 * i})
		}
		expandEight(Mem{Base: ints, Disp: 8 * i}, scale[i%2], at(out, 8*i))
	}
	ADDQ(U32(512), ints)
	ADDQ(U32(512), next)
	ADDQ(U32(2048), out)
	ADDQ(Imm(32), scales)
	CMPQ(ints, end)
	JNE(LabelRef("group"))
	ADDQ(Imm(8), offsets)
	DECQ(pages)
	JNZ(LabelRef("page"))
	finish()
}

func expandValues() {
	function("expandValues", "func(pages int, ints, scales *byte, offsets *int, out *float32)")
	Doc("expandValues converts one 16×16 tile of Q8_0 values to float32 for each of the byte offsets.")
	pages, ints, scales, offsets, out := word("pages"), word("ints"), word("scales"), word("offsets"), word("out")
	from, next, widened := GP64(), GP64(), AllocLocal(64)
	Label("page")
	pageAddress(from, scales, offsets, 0)
	pageAddress(next, scales, offsets, 8)
	PREFETCHT0(Mem{Base: next})
	for j := range 2 {
		x := YMM()
		VCVTPH2PS(Mem{Base: from, Disp: 16 * j}, x)
		VMOVUPS(x, widened.Offset(32*j))
	}
	pageAddress(from, ints, offsets, 0)
	pageAddress(next, ints, offsets, 8)
	for r := range 16 {
		if r%4 == 0 {
			PREFETCHT0(Mem{Base: next, Disp: 16 * r})
		}
		scale := YMM()
		VBROADCASTSS(widened.Offset(4*r), scale)
		for j := 2 * r; j < 2*r+2; j++ {
			expandEight(Mem{Base: from, Disp: 8 * j}, scale, at(out, 8*j))
		}
	}
	ADDQ(U32(1024), out)
	ADDQ(Imm(8), offsets)
	DECQ(pages)
	JNZ(LabelRef("page"))
	finish()
}
