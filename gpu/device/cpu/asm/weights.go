package main

import (
	"strings"

	. "github.com/mmcloughlin/avo/build"
	. "github.com/mmcloughlin/avo/operand"
	"github.com/mmcloughlin/avo/reg"

	"idlemesh/gpu/kernel"
)

// fetchAhead is the prefetch distance for weights, in bytes.
const fetchAhead = 6144

// weights emits the matmul and unpacking kernels for every supported GGUF weight format.
func weights() {
	tables, tiles := map[[16]uint32]Mem{}, map[string]bool{}
	(&decoder{tables: tables}).spread()
	(&decoder{}).foldBand()
	for _, t := range kernel.WeightTypes() {
		of := func(wide, vnni bool) *decoder {
			return &decoder{Format: t.Format(), t: t, wide: wide, vnni: vnni, tables: tables}
		}
		quantised := t.Format().Group > 0
		of(false, false).unpack()
		of(false, false).dot()
		of(true, quantised).dot()
		if quantised {
			of(false, true).dot()
		} else {
			of(true, false).band()
		}
		for _, set := range [][2]bool{{false, false}, {true, false}, {true, quantised}, {false, quantised}} {
			if quantised {
				of(set[0], set[1]).strip()
			}
			if r := of(set[0], set[1]); !tiles[r.tileName()] {
				tiles[r.tileName()] = true
				r.tile()
			}
		}
	}
}

func (r *decoder) name(kind, of string) string {
	switch {
	case r.vnni && r.wide:
		kind += "VNNI"
	case r.vnni:
		kind += avxVNNI
	case r.wide:
		kind += "Wide"
	}
	return kind + strings.ReplaceAll(of, "_", "")
}

func (r *decoder) spread() {
	function("spreadQ8", "func(k int, blocks, to *uint32, zero int)")
	Doc("spreadQ8 splits Q8 blocks into three arrays of k bytes: the integers, the bias term of",
		"every four integers, and the scale of every four integers.")
	k, from, to := Load(Param("k"), GP64()), Load(Param("blocks"), GP64()), Load(Param("to"), GP64())
	zero, left, by := Load(Param("zero"), GP64()), GP64(), YMM()
	MOVQ(U32(1), left)
	TESTQ(zero, zero)
	CMOVQNE(zero, left)
	NEGQ(left)
	VMOVQ(left, by.AsX())
	VPBROADCASTW(by.AsX(), by)
	ones, v := r.loaded(eachByte(1)), YMM()
	MOVQ(k, left)
	Label("block")
	VMOVDQU(at(from, 1), v)
	VMOVDQU(v, at(to, 0))
	VPMADDUBSW(v, ones, v)
	VPMADDWD(by, v, v)
	TESTQ(zero, zero)
	JNZ(LabelRef("store"))
	VCVTDQ2PS(v, v)
	Label("store")
	VMOVDQU(v, Mem{Base: to, Index: k, Scale: 1})
	VPBROADCASTD(at(from, 0), v)
	VMOVDQU(v, Mem{Base: to, Index: k, Scale: 2})
	ADDQ(U8(36), from)
	ADDQ(U8(32), to)
	SUBQ(U8(32), left)
	JNZ(LabelRef("block"))
	finish()
}

// dot emits a GEMV kernel that multiplies one row of activations by n rows of weights. It reads the weights in
// address order, which is the fastest memory access pattern.
func (r *decoder) dot() {
	name := r.name("dot", r.Name)
	function(name, "func(n, k int, a *uint32, b *byte, sums *float32)")
	n, k, first := Load(Param("n"), GP64()), Load(Param("k"), GP64()), Load(Param("a"), GP64())
	sums, a, left := Load(Param("sums"), GP64()), GP64(), GP64()
	r.b = Load(Param("b"), GP64())
	if r.wide {
		MOVL(U32(0xff00), left.As32())
		// K1 selects the upper 8 of 16 vector elements, where a second set of 32 weights is decoded.
		KMOVW(left.As32(), reg.K1)
	}
	JMP(LabelRef("constants"))
	Label("row")
	MOVQ(first, a)
	MOVQ(k, left)
	var acc []reg.VecVirtual
	for range 128 / r.size() {
		acc = append(acc, r.zero())
	}
	Label("step")
	step := max(r.Elements, r.size())
	for done := 0; done < 128; done += step {
		for line := 0; line < r.Size(step); line += 64 {
			PREFETCHT0(r.at(fetchAhead + line))
		}
		r.step(a, k, step, func(i int) reg.VecVirtual { return acc[(done/r.size()+i)%len(acc)] }, acc)
		ADDQ(U32(r.Size(step)), r.b)
		SUBQ(U32(step), left)
		JZ(LabelRef("fold"))
	}
	JMP(LabelRef("step"))
	Label("fold")
	VMOVSS(r.fold(acc).AsX(), at(sums, 0))
	ADDQ(U8(4), sums)
	DECQ(n)
	JNZ(LabelRef("row"))
	finish()
	r.constants("row")
}

// step emits one step of a dot product. The code multiplies the next elements weights by the activations at pointer
// a, adds the products to the accumulator registers and advances a.
func (r *decoder) step(a, k reg.Register, elements int, lanes func(vector int) reg.VecVirtual, acc []reg.VecVirtual) {
	if r.Group == 0 {
		for i := range 4 * elements / r.size() {
			VFMADD231PS(Mem{Base: a, Disp: i * r.size()}, r.floats(i*r.size()/2), acc[i%len(acc)])
		}
		ADDQ(U32(4*elements), a)
		return
	}
	r.block(func(run int, ints, scale, minimum reg.VecVirtual) {
		bias := Mem{Base: a, Index: k, Scale: 1, Disp: 32 * run}
		d := r.products(ints, Mem{Base: a, Disp: 32 * run}, bias)
		VCVTDQ2PS(d, d)
		VMULPS(scale, d, d)
		if minimum != nil {
			VFMADD231PS(bias, minimum, d)
		}
		VFMADD231PS(Mem{Base: a, Index: k, Scale: 2, Disp: 32 * run}, d, lanes(32*run/r.size()))
	})
	ADDQ(U32(elements), a)
}

// products emits code that multiplies the quantized weights in ints by the int8 activations at address a. Each 32-bit
// SIMD lane of the result holds the sum of four adjacent products. The values at bias cancel the weights' zero point,
// where that is needed.
func (r *decoder) products(ints reg.VecVirtual, a, bias Mem) reg.VecVirtual {
	d := r.vector()
	switch {
	case r.vnni:
		if r.Zero == 0 {
			r.op(VPXOR, VPXORD, d, d, d)
		} else {
			VMOVUPS(bias, d)
		}
		if r.wide {
			VPDPBUSD(a, ints, d)
		} else { // encodeAVXVNNI takes only registers.
			activations := YMM()
			VMOVDQU(a, activations)
			VPDPBUSD(activations, ints, d)
		}
		return d
	case r.signed():
		VMOVDQU(a, d)
		VPSIGNB(ints, d, d)
		VPABSB(ints, ints)
		VPMADDUBSW(d, ints, d)
	default:
		VPMADDUBSW(a, ints, d)
	}
	r.widened(d)
	if r.Zero != 0 && !r.signed() {
		VPADDD(bias, d, d)
	}
	return d
}

// fold emits code that adds up the 32 float32 partial sums in the registers acc. The total is in the lowest SIMD lane
// of the returned register.
func (r *decoder) fold(acc []reg.VecVirtual) reg.VecVirtual {
	for w := len(acc) / 2; w > 0; w /= 2 {
		for i := range w {
			VADDPS(acc[i+w], acc[i], acc[i])
		}
	}
	v := acc[0]
	if r.wide {
		v = YMM()
		VEXTRACTF64X4(U8(1), acc[0], v)
		VADDPS(acc[0].AsY(), v, v)
	}
	fold8(v, YMM())
	return v
}

// unpack emits a kernel that converts k stored weights to the layout that matmul microkernels read. F16 and BF16
// weights become float32. Each quantization group (16 or 32 weights) becomes one unsigned byte per weight, including
// the zero point, followed by a word for its scale and a word for its minimum.
func (r *decoder) unpack() {
	function(r.name("unpack", r.Name), "func(k int, b *byte, to *float32)")
	k, to := Load(Param("k"), GP64()), Load(Param("to"), GP64())
	r.b = Load(Param("b"), GP64())
	Label("block")
	for line := 0; line < r.Bytes; line += 64 {
		PREFETCHT0(r.at(fetchAhead + line))
	}
	words := 0
	if r.Group == 0 {
		for ; words < r.Elements; words += 8 {
			VMOVUPS(r.floats(2*words), at(to, words))
		}
	} else {
		r.block(func(_ int, ints, scale, minimum reg.VecVirtual) {
			if r.signed() {
				VPXOR(r.table(eachByte(128)), ints, ints)
			}
			if minimum != nil {
				VUNPCKLPS(minimum, scale, scale)
			}
			if r.Group == 16 {
				VMOVUPS(ints.AsX(), at(to, words))
				VMOVLPS(scale.AsX(), at(to, words+4))
				words += 6
				VEXTRACTF128(U8(1), ints, at(to, words))
				VEXTRACTF128(U8(1), scale, scale.AsX())
			} else {
				VMOVUPS(ints, at(to, words))
			}
			VMOVLPS(scale.AsX(), at(to, words+r.Group/4))
			words += r.Group/4 + 2
		})
	}
	ADDQ(U32(4*words), to)
	ADDQ(U32(r.Bytes), r.b)
	SUBQ(U32(r.Elements), k)
	JNZ(LabelRef("block"))
	finish()
}
