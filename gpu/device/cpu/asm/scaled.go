package main

import (
	"fmt"

	. "github.com/mmcloughlin/avo/build"
	. "github.com/mmcloughlin/avo/operand"
	"github.com/mmcloughlin/avo/reg"
)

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

// scaledKernels emits the kernels of gemm_rotated and gemm_half.
func scaledKernels() {
	balanceLines(simdWidth{32, YMM, "balance8Lines"})
	balanceLines(simdWidth{64, ZMM, "balance16Lines"})
	rotateLines(simdWidth{32, YMM, "rotate8Lines"})
	rotateLines(simdWidth{64, ZMM, "rotate16Lines"})
	quantizeHalfLines(simdWidth{32, YMM, "quantize8HalfLines"})
	quantizeHalfLines(simdWidth{64, ZMM, "quantize16HalfLines"})
	for _, tile := range []struct {
		simdWidth
		rows int
		vnni bool
	}{
		{simdWidth{32, YMM, "4x16"}, 4, false}, {simdWidth{32, YMM, avxVNNI + "4x16"}, 4, true},
		{simdWidth{64, ZMM, "8x32"}, 8, false}, {simdWidth{64, ZMM, "VNNI8x32"}, 8, true},
	} {
		w := tile.simdWidth
		w.name = "rotated" + tile.name
		scaledTile(w, tile.rows, w.rotatedArithmetic(tile.vnni))
		w.name = "half" + tile.name
		scaledTile(w, tile.rows, w.halfArithmetic(tile.vnni))
	}
	expandKernels()
}

// A blockArithmetic emits the parts of a microkernel that depend on the integers' format.
type blockArithmetic struct {
	scalesAt, blockBytes int // in a panelBlock

	prepare  func()                              // may be nil
	initial  func(b reg.Register) reg.VecVirtual // returns the integer sum from which some columns start
	multiply func(a, b, d reg.VecVirtual)        // adds the products of each word to d
	// addRow adds a row's integer sums to its float32 sums, given the scales.
	addRow func(ofRow Mem, ofColumns, row [2]reg.VecVirtual, sums [2]Mem)
}

// scaledTile emits a microkernel for some rows and two vectors of columns. The registers hold the integer sums of one
// block, and the stack holds the float32 sums.
func scaledTile(w simdWidth, rows int, f blockArithmetic) {
	TEXT(w.name, 0, "func(blocks int, a, left, right *uint32, dst *float32, stride int, bias *float32, addTo int)")
	Pragma("noescape")
	Doc(w.name + " is a scaledKernel.")
	blocks, a, stride, sums := word("blocks"), word("a"), inBytes("stride"), GP64()
	b := [2]reg.Register{word("left"), word("right")}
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
	w.addBlock(rows, f, a, b, sum)
	for _, p := range []reg.Register{a, b[0], b[1]} {
		ADDQ(U32(f.blockBytes-f.scalesAt), p)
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

// addBlock emits the products of one block.
func (w simdWidth) addBlock(rows int, f blockArithmetic, a reg.Register, b [2]reg.Register, sum func(i, j int) Mem) {
	const wordsPerPass = 4 // The unrolled loop must fit in the cache of decoded instructions.
	if f.prepare != nil {
		f.prepare()
	}
	acc := make([][2]reg.VecVirtual, rows)
	for i := range 2 * rows {
		acc[i/2][i%2] = f.initial(b[i%2])
	}
	left := GP64()
	MOVQ(U32(f.scalesAt/64/wordsPerPass), left)
	Label("words")
	for word := range wordsPerPass {
		const ahead = 1024
		at := 64 * word
		PREFETCHT0(Mem{Base: b[0], Disp: at + ahead})
		if w.isWide() {
			PREFETCHT0(Mem{Base: b[1], Disp: at + ahead})
		}
		PREFETCHT0(Mem{Base: a, Disp: at + ahead})
		columns := []reg.VecVirtual{w.load(Mem{Base: b[0], Disp: at}), w.load(Mem{Base: b[1], Disp: at})}
		for i := range acc {
			x := w.vector()
			VPBROADCASTD(Mem{Base: a, Disp: at + 4*i}, x)
			for j, d := range acc[i] {
				f.multiply(x, columns[j], d)
			}
		}
	}
	for _, p := range []reg.Register{a, b[0], b[1]} {
		ADDQ(U32(64*wordsPerPass), p)
	}
	DECQ(left)
	JNZ(LabelRef("words"))

	// The pointers are now at the scales.
	ofColumns := [2]reg.VecVirtual{w.load(at(b[0], 0)), w.load(at(b[1], 0))}
	for i, row := range acc {
		f.addRow(at(a, i), ofColumns, row, [2]Mem{sum(i, 0), sum(i, 1)})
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
