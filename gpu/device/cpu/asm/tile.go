package main

import (
	"fmt"

	. "github.com/mmcloughlin/avo/build"
	. "github.com/mmcloughlin/avo/operand"
	"github.com/mmcloughlin/avo/reg"
)

// short reports whether a kernel without VNNI can accumulate the integer products of a whole quantization group (16
// or 32 weights) in 16-bit sums without overflow.
func (r *decoder) short() bool { return !r.vnni && r.pairs() >= r.Group/4 }

// tileName returns the name of the matmul microkernel for this weight format. Formats whose weights have the same
// layout after unpacking get the same name, and so share one microkernel.
func (r *decoder) tileName() string {
	of := fmt.Sprint(r.Group)
	switch {
	case r.Group == 0:
		return r.name("tile", "Numbers")
	case r.Zero == 0:
		of += "Min"
	case r.signed() && !r.vnni:
		of += "Signed"
	}
	if r.short() {
		of += "Short"
	}
	return r.name("tile", of)
}

const tileRows = 6

// A tile emits a matmul microkernel that multiplies six rows of activations (A) by unpacked weights (B). Each SIMD
// lane computes one output column. The microkernel covers 8 columns with AVX2 and 32 with AVX-512.
type tile struct {
	*decoder
	a      reg.Register
	panels []Mem
	words  int // 32-bit words per quantization group, including scale and bias
}

func (r *decoder) tile() {
	function(r.tileName(), "func(groups int, a *uint32, b *float32, apart int, sums *float32, stride int)")
	groups, b := Load(Param("groups"), GP64()), Load(Param("b"), GP64())
	t := tile{r, Load(Param("a"), GP64()), []Mem{{Base: b}}, r.Group/4 + 2}
	if r.wide {
		t.panels = append(t.panels, Mem{Base: b, Index: Load(Param("apart"), GP64()), Scale: 4})
	}
	acc := t.zeros()
	JMP(LabelRef("constants"))
	Label("group")
	if r.Group == 0 {
		t.words = 4
		t.eachProduct(t.words, func(i int, a, b reg.VecVirtual) { VFMADD231PS(a, b, acc[i]) })
	} else {
		t.scale(t.sums(), acc)
	}
	ADDQ(U32(4*tileRows*t.words), t.a)
	ADDQ(U32(64*t.words), b)
	DECQ(groups)
	JNZ(LabelRef("group"))
	sums, stride := Load(Param("sums"), GP64()), Load(Param("stride"), GP64())
	for i := range tileRows {
		for j := range t.panels {
			VMOVUPS(acc[i*len(t.panels)+j], at(sums, 16*j))
		}
		LEAQ(Mem{Base: sums, Index: stride, Scale: 4}, sums)
	}
	finish()
	r.constants("group")
}

func (t tile) zeros() (v []reg.VecVirtual) {
	for range tileRows * len(t.panels) {
		v = append(v, t.zero())
	}
	return v
}

// word emits code that copies one 32-bit word of activations to all SIMD lanes. It reads word w of the given matrix
// row's current quantization group.
func (t tile) word(row, w int) reg.VecVirtual {
	return t.broadcast(at(t.a, row*t.words+w))
}

// columns emits code that loads 32-bit word w of the current quantization group of weights, one matrix column per
// SIMD lane. It returns one register with AVX2 and two with AVX-512.
func (t tile) columns(w int) (b []reg.VecVirtual) {
	for j, p := range t.panels {
		b = append(b, t.vector())
		VMOVUPS(p.Offset(64*w), b[j])
	}
	return b
}

// eachProduct emits the inner loop of the matmul microkernel, unrolled over the given number of 32-bit words per row.
// It loads activations a and weights b, and calls add to emit the multiply-add of each pair into the accumulator with
// index sum.
func (t tile) eachProduct(words int, add func(sum int, a, b reg.VecVirtual)) {
	for w := range words {
		b := t.columns(w)
		if t.signed() && !t.vnni {
			t.eachSignedProduct(w, b, add)
			continue
		}
		for i := range tileRows {
			a := t.word(i, w)
			for j := range b {
				add(i*len(b)+j, a, b[j])
			}
		}
	}
}

// eachSignedProduct emits the multiplications for signed 8-bit weights. VPMADDUBSW needs one unsigned operand, so the
// code uses the identity a·w = (a·sign(w))·|w| for an activation a and a weight w. The add callback receives the
// sign-adjusted activations and the weights' magnitudes.
func (t tile) eachSignedProduct(w int, columns []reg.VecVirtual, add func(sum int, a, b reg.VecVirtual)) {
	for j, b := range columns {
		magnitude := t.vector()
		t.op(VPXOR, VPXORD, t.constant(eachByte(128)), b, b)
		VPABSB(b, magnitude)
		if t.wide {
			VPMOVB2M(b, reg.K2)
		}
		for i := range tileRows {
			a := t.word(i, w)
			if t.wide {
				VPSUBB(a, t.constant(all(0)), reg.K2, a)
			} else {
				VPSIGNB(b, a, a)
			}
			add(i*len(columns)+j, a, magnitude)
		}
	}
}

// sums emits the int32 dot products of activations and weights over one quantization group (16 or 32 weights that
// share a scale). The returned registers hold one dot product for each element of the output tile.
func (t tile) sums() (d []reg.VecVirtual) {
	biased := t.Zero != 0 && (t.vnni || !t.signed())
	bias := func(sum int) reg.VecVirtual { return t.word(sum/len(t.panels), t.words-1) }
	d = make([]reg.VecVirtual, tileRows*len(t.panels))
	for i := range d {
		if biased && !t.short() {
			d[i] = bias(i)
		} else if t.vnni {
			d[i] = t.zero()
		}
	}
	t.eachProduct(t.words-2, func(i int, a, b reg.VecVirtual) {
		if t.vnni {
			VPDPBUSD(a, b, d[i])
			return
		}
		v := t.vector()
		VPMADDUBSW(a, b, v)
		if t.short() {
			d[i] = join(VPADDW, d[i], v)
		} else {
			d[i] = join(VPADDD, d[i], t.widened(v))
		}
	})
	for i := 0; t.short() && i < len(d); i++ {
		t.widened(d[i])
		if biased {
			VPADDD(bias(i), d[i], d[i])
		}
	}
	return d
}

// pairOfOnes is the word by which VPMADDWD adds two 16-bit integers.
const pairOfOnes = 0x10001

// widened emits code that adds each pair of adjacent 16-bit integers in v into one 32-bit integer, in place.
func (r *decoder) widened(v reg.VecVirtual) reg.VecVirtual {
	VPMADDWD(r.constant(all(pairOfOnes)), v, v)
	return v
}

// scale emits code that dequantizes the integer dot products d of one quantization group and adds them to the float32
// accumulators acc. It applies the weights' scale, the weights' minimum if the format has one, and the activations'
// scale.
func (t tile) scale(d, acc []reg.VecVirtual) {
	n, scales := len(t.panels), t.columns(t.words-2)
	for i, v := range d {
		VCVTDQ2PS(v, v)
		VMULPS(scales[i%n], v, v)
	}
	if t.Zero == 0 {
		mins := t.columns(t.words - 1)
		for i := range tileRows {
			bias := t.word(i, t.words-1)
			for j := range n {
				VFMADD231PS(bias, mins[j], d[i*n+j])
			}
		}
	}
	for i := range tileRows {
		scale := t.word(i, t.words-2)
		for j := range n {
			VFMADD231PS(scale, d[i*n+j], acc[i*n+j])
		}
	}
}
