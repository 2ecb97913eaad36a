package gguf

import (
	"encoding/binary"
	"math/bits"
	"slices"

	"idlemesh/gpu/kernel"
)

// These tensor types store vectors of weights as indices into a codebook. No kernel reads them, so Convert rewrites
// them as Q8_0.
const (
	IQ2XXS Type = 16
	IQ2XS  Type = 17
	IQ3XXS Type = 18
	IQ3S   Type = 21
	IQ2S   Type = 22
)

// A codebook describes one of those types. A block has a float16 scale, and then the fields of 32 runs of 8 weights.
type codebook struct {
	blockBytes int
	entries    string
	width      int // weights in an entry
	levels     []float32
	unit       float32 // a weight is ±scale·(2·run.scale + 1)·unit·level
	run        func(fields []byte, i int) run
}

// A run holds the codes of 8 weights.
type run struct {
	entries      [2]int // the second is used only if an entry has 4 weights
	signs, scale byte
}

const codebookBlock = 256 // weights

var codebooks = map[Type]codebook{
	IQ2XXS: {66, entriesIQ2XXS, 8, []float32{8, 25, 43}, 0.125, func(b []byte, i int) run {
		return packedRun([2]int{int(b[i/4*8+i%4])}, b[i/4*8+4:], i)
	}},
	IQ2XS: {74, entriesIQ2XS, 8, []float32{8, 25, 43}, 0.125, func(b []byte, i int) run {
		code := binary.LittleEndian.Uint16(b[2*i:])
		return run{[2]int{int(code & 511)}, withParity(byte(code >> 9)), bitField(b[64:], i/2, 4)}
	}},
	IQ2S: {82, entriesIQ2S, 8, []float32{8, 25, 43}, 0.125, func(b []byte, i int) run {
		return run{[2]int{int(b[i]) | int(bitField(b[64:], i, 2))<<8}, b[32+i], bitField(b[72:], i/2, 4)}
	}},
	IQ3XXS: {98, entriesIQ3XXS, 4, []float32{4, 12, 20, 28, 36, 44, 52, 62}, 0.25, func(b []byte, i int) run {
		return packedRun([2]int{int(b[2*i]), int(b[2*i+1])}, b[64+i/4*4:], i)
	}},
	IQ3S: {110, entriesIQ3S, 4, []float32{1, 3, 5, 7, 9, 11, 13, 15}, 1, func(b []byte, i int) run {
		entry := func(j int) int { return int(b[j]) | int(bitField(b[64:], j, 1))<<8 }
		return run{[2]int{entry(2 * i), entry(2*i + 1)}, b[72+i], bitField(b[104:], i/4, 4)}
	}},
}

// bitField returns field i of an array of fields of 1, 2 or 4 bits.
func bitField(b []byte, i, width int) byte { return b[i*width/8] >> (i * width % 8) & (1<<width - 1) }

// withParity adds the eighth sign to seven, which makes the number of negative weights even.
func withParity(signs byte) byte { return signs | byte(bits.OnesCount8(signs))<<7 }

// packedRun returns run i of a type in which four runs share a word with 7 signs for each, and their scale.
func packedRun(entries [2]int, word []byte, i int) run {
	w := binary.LittleEndian.Uint32(word)
	return run{entries, withParity(byte(w>>(i%4*7)) & 127), byte(w >> 28)}
}

// floats appends the weights of whole blocks.
func (c codebook) floats(out []float32, in []byte) []float32 {
	for block := range slices.Chunk(in, c.blockBytes) {
		for i := range codebookBlock / 8 {
			r := c.run(block[2:], i)
			scale := kernel.Half(block) * float32(2*r.scale+1) * c.unit
			signed := [2]float32{scale, -scale}
			for _, entry := range r.entries[:8/c.width] {
				for _, digit := range []byte(c.entries[entry*c.width:][:c.width]) {
					out, r.signs = append(out, signed[r.signs&1]*c.levels[digit-'0']), r.signs>>1
				}
			}
		}
	}
	return out
}

// NeedsConversion reports whether kernels can read a tensor of this type only after Convert.
func (t Type) NeedsConversion() bool { return codebooks[t].run != nil }

// NeedsConversion reports whether that is true of any tensor of the file.
func (f *File) NeedsConversion() bool {
	for _, t := range f.Tensors {
		if t.Type.NeedsConversion() || t.Type == MXFP4 && f.ExpandMXFP4 {
			return true
		}
	}
	return false
}
