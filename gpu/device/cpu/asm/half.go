package main

import (
	"fmt"
	"math"

	. "github.com/mmcloughlin/avo/build"
	. "github.com/mmcloughlin/avo/operand"
	"github.com/mmcloughlin/avo/reg"
)

// These are the place of the scales in a panelBlock of gemm_half, and its size, in bytes.
const halfScalesAt, halfBlockBytes = 2048, 2112

func quantizeHalfLines(w simdWidth) {
	function(w.name, "func(from *float32, stride int, block *uint32)")
	Doc(fmt.Sprintf("%s quantizes one block of %d adjacent lines, whose elements are stride apart.", w.name, w.bytes/4))
	stride, block := inBytes("stride"), word("block")
	eachElement := func(do func(i int, element Mem)) {
		from := word("from")
		for i := range 64 {
			do(i, at(from, 0))
			ADDQ(stride, from)
		}
	}
	float := func(name string, v float32) Mem { return w.all(name, math.Float32bits(v)) }

	mask, tiny := w.load(w.all("exponent", 0x7f800000)), float("tiny", 0x1p-100)
	exponents := [2]reg.VecVirtual{w.load(tiny), w.load(tiny)}
	eachElement(func(i int, element Mem) {
		e := w.vector()
		VANDPS(element, mask, e)
		VPMAXSD(e, exponents[i%2], exponents[i%2])
	})
	r := w.vector()
	VPMAXSD(exponents[0], exponents[1], r)
	VPSUBD(r, mask, r)

	squares := [4]reg.VecVirtual{w.zero(), w.zero(), w.zero(), w.zero()}
	eachElement(func(i int, element Mem) {
		u := w.vector()
		VMULPS(element, r, u)
		VFMADD231PS(u, u, squares[i%4])
	})
	length, target, factor := w.vector(), w.load(float("length", 4080)), w.vector()
	VADDPS(squares[1], squares[0], squares[0])
	VADDPS(squares[3], squares[2], squares[2])
	VADDPS(squares[2], squares[0], length)
	VSQRTPS(length, length)
	VMAXPS(float("shortest", 0x1p-10), length, factor)
	VDIVPS(factor, target, factor)
	VMULPS(r, factor, factor)
	VDIVPS(target, length, length)
	VDIVPS(r, length, length)
	VMOVUPS(length, Mem{Base: block, Disp: halfScalesAt})

	byLine := w.load(w.all("byLine", 0x09080100, 0x0b0a0302, 0x0d0c0504, 0x0f0e0706))
	var pair [2]reg.VecVirtual
	eachElement(func(i int, element Mem) {
		pair[i%2] = w.vector()
		VMULPS(element, factor, pair[i%2])
		VCVTPS2DQ(pair[i%2], pair[i%2])
		if i%2 == 1 {
			VPACKSSDW(pair[1], pair[0], pair[0])
			VPSHUFB(byLine, pair[0], pair[0])
			VMOVUPS(w.roundToBinary16(pair[0]), Mem{Base: block, Disp: 64 * (i / 2)})
		}
	})
	finish()
}

// roundToBinary16 rounds int16 values below 4,096 in magnitude. From 2,048 on, it adds the second bit to the last one
// and clears that, so an odd integer becomes the nearest multiple of four.
func (w simdWidth) roundToBinary16(q reg.VecVirtual) reg.VecVirtual {
	isLarge, carry := w.vector(), w.vector()
	VPABSW(q, isLarge)
	VPSRLW(Imm(11), isLarge, isLarge)
	VPSRLW(Imm(1), q, carry)
	VANDPS(isLarge, carry, carry)
	VPADDW(carry, q, q)
	VANDNPS(q, isLarge, q)
	return q
}

// halfArithmetic multiplies int16 values.
func (w simdWidth) halfArithmetic(vnni bool) blockArithmetic {
	return blockArithmetic{
		scalesAt: halfScalesAt, blockBytes: halfBlockBytes,
		initial: func(reg.Register) reg.VecVirtual { return w.zero() },
		multiply: func(a, b, d reg.VecVirtual) {
			if vnni {
				VPDPWSSD(b, a, d)
				return
			}
			product := w.vector()
			VPMADDWD(b, a, product)
			VPADDD(product, d, d)
		},
		addRow: func(ofRow Mem, ofColumns, row [2]reg.VecVirtual, sums [2]Mem) {
			scale := w.vector()
			VBROADCASTSS(ofRow, scale)
			for j, d := range row {
				both := w.vector()
				VMULPS(scale, ofColumns[j], both)
				VCVTDQ2PS(d, d)
				VFMADD213PS(sums[j], both, d)
				VMOVUPS(d, sums[j])
			}
		},
	}
}
