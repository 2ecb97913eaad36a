package main

import (
	. "github.com/mmcloughlin/avo/build"
	. "github.com/mmcloughlin/avo/operand"
	"github.com/mmcloughlin/avo/reg"
)

// unfoldKernels emits the kernels that pack one panel of an image's im2col matrix.
func unfoldKernels() {
	unfold("unfoldAdjacent", "The windows must start at consecutive elements of the image.",
		func(src reg.Register, half int, _, mask, v reg.VecVirtual) { VMASKMOVPS(at(src, 8*half), mask, v) })
	unfold("unfoldEvens", "The windows must start at every other element of the image.",
		func(src reg.Register, half int, _, mask, v reg.VecVirtual) {
			upper, spread := YMM(), YMM()
			VPMOVZXDQ(mask.AsX(), spread)
			VMASKMOVPS(at(src, 16*half), spread, v)
			VEXTRACTI128(Imm(1), mask, spread.AsX())
			VPMOVZXDQ(spread.AsX(), spread)
			VMASKMOVPS(at(src, 16*half+8), spread, upper)
			VSHUFPS(Imm(0x88), upper, v, v)
			VPERMPD(Imm(0xd8), v, v)
		})
	unfold("unfoldGather", "The windows may start anywhere.",
		func(src reg.Register, _ int, index, mask, v reg.VecVirtual) {
			consumed := YMM()
			VMOVUPS(mask, consumed)
			VXORPS(v, v, v)
			VGATHERDPS(consumed, Mem{Base: src, Index: index, Scale: 4}, v)
		})
}

// unfold emits a loop over the taps of a filter, and for each tap over the channels. The load callback emits code that
// reads eight pixels of a channel into v, with zeros for the padding.
func unfold(name, doc string, load func(src reg.Register, half int, index, mask, v reg.VecVirtual)) {
	function(name, "func(n int, taps *[5]int32, windows *[3][16]int32, image *float32, start, high, wide int, "+
		"panel *float32, panelStride int)")
	Doc(name+" packs the pixels under n taps of 16 windows; see unfolder.", doc)
	n, tap, windows, panelStride := word("n"), word("taps"), word("windows"), inBytes("panelStride")
	image, plane := word("image"), inBytes("high")
	IMULQ(word("wide"), plane)
	ADDQ(inBytes("start"), image)
	limits, index := []reg.VecVirtual{YMM(), YMM()}, []reg.VecVirtual{YMM(), YMM()}
	for i, param := range []string{"high", "wide"} {
		VMOVQ(word(param), limits[i].AsX())
		VPBROADCASTD(limits[i].AsX(), limits[i])
		VMOVUPS(at(windows, 32+8*i), index[i])
	}
	Label("tap")
	masks := []reg.VecVirtual{inside(tap, windows, 0, limits), inside(tap, windows, 1, limits)}
	src, dst, channels, v := GP64(), GP64(), GP64(), []reg.VecVirtual{YMM(), YMM()}
	for i, r := range []reg.Register{src, dst, channels} {
		MOVLQSX(at(tap, 2+i), r)
	}
	LEAQ(Mem{Base: image, Index: src, Scale: 4}, src)
	LEAQ(Mem{Base: word("panel"), Index: dst, Scale: 4}, dst)
	Label("channel")
	for half := range 2 {
		load(src, half, index[half], masks[half], v[half])
		VMOVUPS(v[half], at(dst, 8*half))
	}
	ADDQ(plane, src)
	ADDQ(panelStride, dst)
	DECQ(channels)
	JNZ(LabelRef("channel"))
	ADDQ(Imm(20), tap)
	DECQ(n)
	JNZ(LabelRef("tap"))
	finish()
}

// inside emits a vector whose sign bits say for which of eight windows a tap lies inside the image.
func inside(tap, windows reg.Register, half int, limits []reg.VecVirtual) reg.VecVirtual {
	var within [2]reg.VecVirtual
	for axis := range within {
		position, below := YMM(), YMM()
		VPBROADCASTD(at(tap, axis), position)
		VPADDD(at(windows, 16*axis+8*half), position, position)
		VPCMPGTD(position, limits[axis], below)
		VPANDN(below, position, below)
		within[axis] = below
	}
	VPAND(within[0], within[1], within[0])
	return within[0]
}

// copyRows emits the packing of a row-major matrix in address order, which suits the hardware prefetcher.
func copyRows() {
	function("copyPanels", "func(k, n int, b *float32, stride int, panels *float32)")
	Doc("copyPanels copies n elements from each of k rows, stride elements apart, to panels of 16 columns.",
		"It pads the last panel with zeros.")
	k, n, b, stride, panels := word("k"), word("n"), word("b"), inBytes("stride"), word("panels")
	size, whole, src, dst := word("k"), GP64(), GP64(), GP64()
	SHLQ(Imm(6), size)
	MOVQ(n, whole)
	ANDQ(I8(-16), whole)
	SUBQ(whole, n)
	rest, masks, v := YMM(), []reg.VecVirtual{YMM(), YMM()}, []reg.VecVirtual{YMM(), YMM()}
	VMOVQ(n, rest.AsX())
	VPBROADCASTD(rest.AsX(), rest)
	numbers := laneNumbers("lanes_copyPanels")
	VPCMPGTD(numbers, rest, masks[0])
	VPSUBD(constant("eight", 8), rest, rest)
	VPCMPGTD(numbers, rest, masks[1])
	end := GP64()
	Label("row")
	MOVQ(b, src)
	MOVQ(panels, dst)
	LEAQ(Mem{Base: b, Index: whole, Scale: 4}, end)
	Label("panel")
	CMPQ(src, end)
	JEQ(LabelRef("edge"))
	PREFETCHT0(Mem{Base: src, Index: stride, Scale: 4})
	for half, x := range v {
		VMOVUPS(at(src, 8*half), x)
		VMOVUPS(x, at(dst, 8*half))
	}
	ADDQ(Imm(64), src)
	ADDQ(size, dst)
	JMP(LabelRef("panel"))
	Label("edge")
	TESTQ(n, n)
	JZ(LabelRef("next"))
	for half, x := range v {
		VMASKMOVPS(at(src, 8*half), masks[half], x)
		VMOVUPS(x, at(dst, 8*half))
	}
	Label("next")
	ADDQ(stride, b)
	ADDQ(Imm(64), panels)
	DECQ(k)
	JNZ(LabelRef("row"))
	finish()
}

// evens emits the copy that a convolution with a stride of 2 needs.
func evens() {
	function("evens8", "func(n int, dst, src *float32)")
	Doc("evens8 sets n elements, a multiple of 8, to every other one of 2·n elements.")
	n, dst, src := Load(Param("n"), GP64()), Load(Param("dst"), GP64()), Load(Param("src"), GP64())
	v := YMM()
	each(n, func() {
		VMOVUPS(at(src, 0), v)
		VSHUFPS(Imm(0x88), at(src, 8), v, v)
		VPERMPD(Imm(0xd8), v, v)
		VMOVUPS(v, at(dst, 0))
	}, dst, src, src)
	finish()
}

// maxEvens emits a max pooling with a stride of 2.
func maxEvens() {
	function("maxEvens8", "func(dst, src *float32, rows, rowStride, columns, columnStride int)")
	Doc("maxEvens8 stores the maxima of eight windows, which start at every other element of src.")
	src, rows, rowStride, columnStride := word("src"), word("rows"), inBytes("rowStride"), inBytes("columnStride")
	most, isNaN, v := broadcast("lowest_maxEvens8", 0xff800000), zeros(1)[0], YMM()
	Label("row")
	tap, columns := copyOf(src), word("columns")
	Label("tap")
	VMOVUPS(at(tap, 0), v)
	VSHUFPS(Imm(0xd8), at(tap, 7), v, v) // The second load starts one early, so that it ends with the last window.
	VMAXPS(most, v, most)
	VCMPPS(Imm(3), v, v, v)
	VORPS(v, isNaN, isNaN)
	ADDQ(columnStride, tap)
	DECQ(columns)
	JNZ(LabelRef("tap"))
	ADDQ(rowStride, src)
	DECQ(rows)
	JNZ(LabelRef("row"))
	VBLENDVPS(isNaN, broadcast("nan_maxEvens8", 0x7fc00000), most, most)
	VPERMPD(Imm(0xd8), most, most)
	VMOVUPS(most, at(word("dst"), 0))
	finish()
}

// addEvens emits the accumulation that the gradient of a stride of 2 needs.
func addEvens() {
	function("addEvens8", "func(n int, dst, src *float32)")
	Doc("addEvens8 adds n elements, a multiple of 8, to every other one of 2·n elements, and +0 to the rest.")
	n, dst, src := word("n"), word("dst"), word("src")
	nan, v := broadcast("nan_addEvens8", 0x7fc00000), YMM()
	each(n, func() {
		for half := range 2 {
			VPMOVZXDQ(at(src, 4*half), v)
			VADDPS(at(dst, 8*half), v, v)
			canonNaN(nan, v)
			VMOVUPS(v, at(dst, 8*half))
		}
	}, dst, dst, src)
	finish()
}
