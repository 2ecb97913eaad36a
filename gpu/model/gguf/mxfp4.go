package gguf

import (
	"encoding/binary"
	"fmt"
	"math"
	"slices"

	"idlemesh/gpu/kernel"
)

// MXFP4 is the type of gpt-oss's experts. A block has the exponent of its scale in one byte, and then 32 E2M1 numbers
// in the order of Q4_0. Kernels read it from version 7 of their table on; see File.ExpandMXFP4 for earlier ones.
const MXFP4 Type = 39

const mxfp4Bytes = 17

// HasMXFP4 reports whether any tensor of the file has that type.
func (f *File) HasMXFP4() bool {
	for _, t := range f.Tensors {
		if t.Type == MXFP4 {
			return true
		}
	}
	return false
}

// decodeMXFP4 returns the weights of a block as integers, and the power of two that multiplies them.
func decodeMXFP4(block []byte) (ints [kernel.Block]int8, exponent int) {
	doubled, _ := kernel.MXFP4.Levels()
	for i, b := range block[1:mxfp4Bytes] {
		ints[i], ints[i+16] = doubled[b&15], doubled[b>>4]
	}
	return ints, int(block[0]) - 128
}

// appendMXFP4AsQ50 converts whole blocks. Only weights below 2^-21 can change, which it truncates to multiples of the
// smallest float16.
func appendMXFP4AsQ50(out, in []byte) ([]byte, error) {
	const leastExponent, greatestExponent, zeroPoint = -24, 15, 16
	for block := range slices.Chunk(in, mxfp4Bytes) {
		ints, exponent := decodeMXFP4(block)
		if exponent > greatestExponent {
			return nil, fmt.Errorf("%w: an MXFP4 block has the scale 2^%d, which is out of range", ErrFormat, exponent+1)
		}
		var nibbles [16]byte
		var fifths uint32
		for i, v := range ints {
			if exponent < leastExponent {
				v /= 1 << min(leastExponent-exponent, 4)
			}
			q := byte(v + zeroPoint)
			nibbles[i%16] |= q & 15 << (i / 16 * 4)
			fifths |= uint32(q>>4) << i
		}
		out = binary.LittleEndian.AppendUint16(out, kernel.ToHalf(float32(math.Ldexp(1, max(exponent, leastExponent)))))
		out = append(binary.LittleEndian.AppendUint32(out, fifths), nibbles[:]...)
	}
	return out, nil
}
