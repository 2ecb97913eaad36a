package main

import (
	"fmt"

	. "github.com/mmcloughlin/avo/build"
	. "github.com/mmcloughlin/avo/operand"
	"github.com/mmcloughlin/avo/reg"
)

// short reports whether the dot product of a whole group fits in 16-bit sums.
func (r *decoder) short() bool { return !r.vnni && r.pairs() >= r.Group/4 }

// tileName returns the name of the tile kernel. Types with the same unpacked layout share one kernel.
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

// A tile emits a microkernel for six rows of A, with one column of B per lane. It covers 8 columns with AVX2, or two
// panels of 16 with AVX-512.
type tile struct {
	*decoder
	a      reg.Register
	panels []Mem
	words  int // words per group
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

// word broadcasts word w of a row's group to all lanes.
func (t tile) word(row, w int) reg.VecVirtual {
	return t.broadcast(at(t.a, row*t.words+w))
}

// columns loads word w of every column's group, one vector per panel.
func (t tile) columns(w int) (b []reg.VecVirtual) {
	for j, p := range t.panels {
		b = append(b, t.vector())
		VMOVUPS(p.Offset(64*w), b[j])
	}
	return b
}

// eachProduct emits the multiplications for the given number of words of a quantization group. For each word, it
// invokes the callback once per accumulator, with the matching vectors of A and B.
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

// eachSignedProduct handles signed weights by using the identity a·w = (a·sign(w))·|w|. It applies the signs of the
// weights to the elements of A, and passes those elements and the weights' magnitudes to the callback.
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

// sums returns the integer dot products of one group.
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
		if VPMADDUBSW(a, b, v); t.short() {
			d[i] = join(VPADDW, d[i], v)
		} else {
			d[i] = join(VPADDD, d[i], t.widened(v))
		}
	})
	for i := 0; t.short() && i < len(d); i++ {
		if t.widened(d[i]); biased {
			VPADDD(bias(i), d[i], d[i])
		}
	}
	return d
}

// widened adds adjacent 16-bit sums into 32-bit sums.
func (r *decoder) widened(v reg.VecVirtual) reg.VecVirtual {
	VPMADDWD(r.constant(all(0x10001)), v, v)
	return v
}

// scale converts a group's integer sums to float32, applies the scales and minimums, and adds the results to acc.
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
