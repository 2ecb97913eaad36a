package main

import (
	"fmt"
	"math"

	. "github.com/mmcloughlin/avo/build"
	. "github.com/mmcloughlin/avo/operand"
	"github.com/mmcloughlin/avo/reg"
)

// These are the places of the scales and the offsets in a panelBlock of gemm_rotated, and its size, in bytes.
const scalesAt, offsetsAt, rotatedBlockBytes = 1024, 1088, 1152

// sumBias is the constant of that name in package cpu.
const sumBias = 0x1.8p23

// hadamard8 emits three stages of the Walsh-Hadamard transform across eight vectors.
func (w simdWidth) hadamard8(v *[8]reg.VecVirtual) {
	for h := 1; h < len(v); h *= 2 {
		for i := range v {
			if i&h == 0 {
				sum := w.vector()
				VADDPS(v[i+h], v[i], sum)
				VSUBPS(v[i+h], v[i], v[i+h])
				v[i] = sum
			}
		}
	}
}

func rotateLines(w simdWidth) {
	function(w.name, "func(from *float32, stride int, work *float32, block *uint32, isB int)")
	Doc(fmt.Sprintf("%s quantizes one block of %d adjacent lines, whose elements are stride apart.", w.name, w.bytes/4),
		"It needs a vector of work for each of the block's elements.")
	from, stride, work, block, isB := word("from"), inBytes("stride"), word("work"), word("block"), word("isB")
	element := func(i int) Mem { return Mem{Base: work, Disp: i * w.bytes} }
	var v [8]reg.VecVirtual
	for group := range 8 {
		for i := range v {
			v[i] = w.load(at(from, 0))
			ADDQ(stride, from)
		}
		w.hadamard8(&v)
		for i := range v { // The signs of a group only permute its results.
			VMOVUPS(v[i], element(8*group+(i^group)))
		}
	}
	for i := range 8 {
		for group := range v {
			v[group] = w.load(element(8*group + i))
		}
		w.hadamard8(&v)
		for group := range v {
			VMOVUPS(v[group], element(8*group+i))
		}
	}
	TESTQ(isB, isB)
	JNZ(LabelRef("isB"))
	w.quantizeRotated(element, block, false)
	finish()
	Label("isB")
	w.name += "B"
	w.quantizeRotated(element, block, true)
	finish()
}

func (w simdWidth) quantizeRotated(element func(int) Mem, block reg.Register, isB bool) {
	float := func(name string, v float32) Mem { return w.all(name, math.Float32bits(v)) }
	// As integers, the magnitudes keep their order, and NaN is above infinity.
	largest, magnitude := w.zero(), w.load(w.all("magnitude", math.MaxInt32))
	for i := 0; i < 64; i += 2 {
		even, odd := w.vector(), w.vector()
		VANDPS(element(i), magnitude, even)
		VANDPS(element(i+1), magnitude, odd)
		if isB {
			VADDPS(odd, even, even)
		} else {
			VPMAXSD(odd, even, even)
		}
		VPMAXSD(even, largest, largest)
	}
	factor, scale := w.vector(), w.vector()
	VMAXPS(float("tiny", 0x1p-100), largest, factor)
	VDIVPS(factor, w.load(float("limit", 127)), factor)
	VMULPS(float("step", 0x1.020408p-10), largest, scale)
	VANDPS(w.all("truncation", ^uint32(3)), scale, scale)
	w.replaceIf(notLess, largest, float("huge", 0x1p100), w.all("nan", 0x7fc00000), scale)
	VMOVUPS(scale, Mem{Base: block, Disp: scalesAt})

	byLine := w.load(w.all("byLine", 0x0c080400, 0x0d090501, 0x0e0a0602, 0x0f0b0703))
	signs, sums := w.load(w.all("signs", 0x80808080)), w.zero()
	ones := w.all("ones", 0x00010001)
	for word := range 16 {
		var q [4]reg.VecVirtual
		for i := range q {
			q[i] = w.vector()
			VMULPS(element(4*word+i), factor, q[i])
			VCVTPS2DQ(q[i], q[i])
		}
		VPACKSSDW(q[1], q[0], q[0])
		VPACKSSDW(q[3], q[2], q[2])
		VPACKSSWB(q[2], q[0], q[0])
		VPSHUFB(byLine, q[0], q[0])
		if isB { // As unsigned bytes, the signs are the 128 that A has been shifted by.
			VPMADDUBSW(q[0], signs, q[1])
			VPMADDWD(ones, q[1], q[1])
			VPADDD(q[1], sums, sums)
		} else {
			VXORPS(signs, q[0], q[0])
		}
		VMOVUPS(q[0], Mem{Base: block, Disp: 64 * word})
	}
	if isB {
		VPSUBD(sums, w.load(float("bias", sumBias)), sums)
	} else {
		VMULPS(float("bias", -sumBias), scale, sums)
	}
	VMOVUPS(sums, Mem{Base: block, Disp: offsetsAt})
}

// rotatedArithmetic multiplies bytes. VPMADDUBSW cannot saturate, because the magnitudes of two adjacent integers of B
// add up to at most 128.
func (w simdWidth) rotatedArithmetic(vnni bool) blockArithmetic {
	var ones reg.VecVirtual
	return blockArithmetic{
		scalesAt: scalesAt, blockBytes: rotatedBlockBytes,
		prepare: func() { ones = w.load(w.all("ones", 0x00010001)) },
		initial: func(b reg.Register) reg.VecVirtual { return w.load(Mem{Base: b, Disp: offsetsAt}) },
		multiply: func(a, b, d reg.VecVirtual) {
			if vnni {
				VPDPBUSD(b, a, d)
				return
			}
			product := w.vector()
			VPMADDUBSW(b, a, product)
			VPMADDWD(ones, product, product)
			VPADDD(product, d, d)
		},
		addRow: func(ofRow Mem, ofColumns, row [2]reg.VecVirtual, sums [2]Mem) {
			scale, offset := w.vector(), w.vector()
			VBROADCASTSS(ofRow, scale)
			VBROADCASTSS(ofRow.Offset(offsetsAt-scalesAt), offset)
			for j, d := range row {
				VFMADD213PS(offset, scale, d)
				VFMADD213PS(sums[j], ofColumns[j], d)
				VMOVUPS(d, sums[j])
			}
		},
	}
}
