package main

import (
	"fmt"
	"math"

	. "github.com/mmcloughlin/avo/build"
	. "github.com/mmcloughlin/avo/operand"
	"github.com/mmcloughlin/avo/reg"
)

// These are the size of a panelBlock of package cpu and the places of its fields, in bytes.
const blockBytes, scalesAt, offsetsAt = 1152, 1024, 1088

// sumBias is the constant of that name in package cpu.
const sumBias = 0x1.8p23

// A simdWidth emits the instructions that differ between AVX2 and AVX-512.
type simdWidth struct {
	bytes  int
	vector func() reg.VecVirtual
	name   string // of the function, which makes the names of its constants unique
}

func (w simdWidth) isWide() bool { return w.bytes == 64 }

// all returns the address of a vector that repeats some words.
func (w simdWidth) all(name string, words ...uint32) Mem {
	m := GLOBL(name+"_"+w.name, RODATA|NOPTR)
	for i := range w.bytes / 4 {
		DATA(4*i, U32(words[i%len(words)]))
	}
	return m
}

func (w simdWidth) load(m Mem) reg.VecVirtual {
	v := w.vector()
	VMOVUPS(m, v)
	return v
}

func (w simdWidth) zero() reg.VecVirtual {
	v := w.vector()
	VXORPS(v, v, v)
	return v
}

// replaceIf sets the elements of v to those of other where the comparison of x with y holds.
func (w simdWidth) replaceIf(comparison uint64, x reg.VecVirtual, y, other Op, v reg.VecVirtual) {
	if w.isWide() {
		k := K()
		VCMPPS(Imm(comparison), y, x, k)
		VMOVUPS(other, k, v)
		return
	}
	mask := YMM()
	VCMPPS(Imm(comparison), y, x, mask)
	VBLENDVPS(mask, other, v, v)
}

// These are predicates of VCMPPS.
const unordered, notLess = 3, 5

// rotatedKernels emits the kernels of gemm_rotated.
func rotatedKernels() {
	rotateLines(simdWidth{32, YMM, "rotate8Lines"})
	rotateLines(simdWidth{64, ZMM, "rotate16Lines"})
	rotatedTile(simdWidth{32, YMM, "rotated4x16"}, 4, false)
	rotatedTile(simdWidth{32, YMM, "rotatedAVXVNNI4x16"}, 4, true)
	rotatedTile(simdWidth{64, ZMM, "rotated8x32"}, 8, false)
	rotatedTile(simdWidth{64, ZMM, "rotatedVNNI8x32"}, 8, true)
	expandKernels()
}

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

// rotatedTile emits a microkernel for some rows and two vectors of columns. The registers hold the integer sums of one
// block, and the stack holds the float32 sums.
func rotatedTile(w simdWidth, rows int, vnni bool) {
	TEXT(w.name, 0, "func(blocks int, a, b *uint32, dst *float32, stride int, bias *float32, addTo int)")
	Pragma("noescape")
	Doc(w.name + " is a rotatedKernel.")
	blocks, a, stride, sums := word("blocks"), word("a"), inBytes("stride"), GP64()
	b := [2]reg.Register{word("b"), GP64()}
	if w.isWide() {
		IMUL3Q(U32(blockBytes), blocks, b[1])
		ADDQ(b[0], b[1])
	} else {
		LEAQ(at(b[0], 8), b[1])
	}
	LEAQ(AllocLocal((2*rows+1)*w.bytes).Offset(w.bytes-1), sums)
	ANDQ(I32(int32(-w.bytes)), sums)
	sum := func(i, j int) Mem { return Mem{Base: sums, Disp: (2*i + j) * w.bytes} }
	eachResult := func(do func(i, j int, inDst Mem)) {
		dst := word("dst")
		for i := range rows {
			do(i, 0, at(dst, 0))
			do(i, 1, at(dst, w.bytes/4))
			ADDQ(stride, dst)
		}
	}

	addTo := word("addTo")
	TESTQ(addTo, addTo)
	JZ(LabelRef("fresh"))
	eachResult(func(i, j int, inDst Mem) { VMOVUPS(w.load(inDst), sum(i, j)) })
	JMP(LabelRef("block"))
	Label("fresh")
	zero := w.zero()
	eachResult(func(i, j int, inDst Mem) {
		VMOVUPS(zero, sum(i, j))
		PREFETCHT1(inDst.Offset(w.bytes - 4)) // The final stores would otherwise wait for memory.
	})

	Label("block")
	w.addBlock(rows, vnni, a, b, sum)
	for _, p := range []reg.Register{a, b[0], b[1]} {
		ADDQ(U32(blockBytes-scalesAt), p)
	}
	DECQ(blocks)
	JNZ(LabelRef("block"))

	// Adding -0 changes no number.
	bias, noBias, nan := word("bias"), GP64(), w.load(w.all("nan", 0x7fc00000))
	minusZero := GLOBL("noBias_"+w.name, RODATA|NOPTR)
	for i := range w.bytes / 2 {
		DATA(4*i, U32(1<<31))
	}
	LEAQ(minusZero, noBias)
	TESTQ(bias, bias)
	CMOVQEQ(noBias, bias)
	biases := []reg.VecVirtual{w.load(at(bias, 0)), w.load(at(bias, w.bytes/4))}
	eachResult(func(i, j int, inDst Mem) {
		v := w.vector()
		VADDPS(sum(i, j), biases[j], v)
		w.replaceIf(unordered, v, v, nan, v)
		VMOVUPS(v, inDst)
	})
	finish()
}

// addBlock emits the products of one block. VPMADDUBSW cannot saturate, because the magnitudes of two adjacent integers
// of B add up to at most 128.
func (w simdWidth) addBlock(rows int, vnni bool, a reg.Register, b [2]reg.Register, sum func(i, j int) Mem) {
	const wordsPerPass = 4 // The unrolled loop must fit in the cache of decoded instructions.
	ones, acc := w.load(w.all("ones", 0x00010001)), make([][2]reg.VecVirtual, rows)
	for i := range 2 * rows {
		acc[i/2][i%2] = w.load(Mem{Base: b[i%2], Disp: offsetsAt})
	}
	left := GP64()
	MOVQ(U32(16/wordsPerPass), left)
	Label("words")
	for word := range wordsPerPass {
		at := 64 * word
		PREFETCHT0(Mem{Base: b[0], Disp: at + blockBytes})
		if w.isWide() {
			PREFETCHT0(Mem{Base: b[1], Disp: at + blockBytes})
		}
		PREFETCHT0(Mem{Base: a, Disp: at + blockBytes})
		columns := []reg.VecVirtual{w.load(Mem{Base: b[0], Disp: at}), w.load(Mem{Base: b[1], Disp: at})}
		for i := range acc {
			x := w.vector()
			VPBROADCASTD(Mem{Base: a, Disp: at + 4*i}, x)
			for j, d := range acc[i] {
				if vnni {
					VPDPBUSD(columns[j], x, d)
					continue
				}
				product := w.vector()
				VPMADDUBSW(columns[j], x, product)
				VPMADDWD(ones, product, product)
				VPADDD(product, d, d)
			}
		}
	}
	for _, p := range []reg.Register{a, b[0], b[1]} {
		ADDQ(U32(64*wordsPerPass), p)
	}
	DECQ(left)
	JNZ(LabelRef("words"))

	// The pointers are now at the scales.
	ofColumns := []reg.VecVirtual{w.load(at(b[0], 0)), w.load(at(b[1], 0))}
	for i := range acc {
		scale, offset := w.vector(), w.vector()
		VBROADCASTSS(at(a, i), scale)
		VBROADCASTSS(at(a, i).Offset(offsetsAt-scalesAt), offset)
		for j, d := range acc[i] {
			VFMADD213PS(offset, scale, d)
			VFMADD213PS(sum(i, j), ofColumns[j], d)
			VMOVUPS(d, sum(i, j))
		}
	}
}

// expandKernels emits the conversions of weights to float32.
func expandKernels() {
	for _, format := range []string{"Q80", "BF16", "F16"} {
		function("expand"+format, "func(n int, dst *float32, b *byte)")
		Doc(fmt.Sprintf("expand%s converts n weights, a multiple of 32, to float32.", format))
		n, dst, b, scale, size := word("n"), word("dst"), word("b"), YMM(), 64
		Label("loop")
		if format == "Q80" {
			VPBROADCASTW(at(b, 0), scale.AsX())
			VCVTPH2PS(scale.AsX(), scale)
			size = 34
		}
		for i := range 4 {
			v := YMM()
			switch format {
			case "Q80":
				VPMOVSXBD(Mem{Base: b, Disp: 2 + 8*i}, v)
				VCVTDQ2PS(v, v)
				VMULPS(scale, v, v)
			case "BF16":
				VPMOVZXWD(at(b, 4*i), v)
				VPSLLD(Imm(16), v, v)
			default:
				VCVTPH2PS(at(b, 4*i), v)
			}
			VMOVUPS(v, at(dst, 8*i))
		}
		ADDQ(U32(size), b)
		ADDQ(U32(128), dst)
		SUBQ(Imm(32), n)
		JNZ(LabelRef("loop"))
		finish()
	}
}
