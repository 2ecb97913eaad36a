package recode

import (
	"encoding/binary"
	"math"
	"unsafe"

	"github.com/x448/float16"
)

// bytesOf returns the memory of x. Every supported platform is little-endian, like the files.
func bytesOf(x []float32) []byte {
	return unsafe.Slice((*byte)(unsafe.Pointer(unsafe.SliceData(x))), 4*len(x))
}

func decodeF32(x []float32, b []byte) { copy(bytesOf(x), b) }
func encodeF32(b []byte, x []float32) { copy(b, bytesOf(x)) }

func decodeF16(x []float32, b []byte) {
	for i := range x {
		x[i] = float16.Frombits(binary.LittleEndian.Uint16(b[2*i : 2*i+2])).Float32()
	}
}

func encodeF16(b []byte, x []float32) {
	for i, v := range x {
		binary.LittleEndian.PutUint16(b[2*i:2*i+2], float16.Fromfloat32(v).Bits())
	}
}

func decodeBF16(x []float32, b []byte) {
	for i := range x {
		x[i] = math.Float32frombits(uint32(binary.LittleEndian.Uint16(b[2*i:2*i+2])) << 16)
	}
}

// encodeBF16 rounds to the nearest number, with ties to even.
func encodeBF16(b []byte, x []float32) {
	for i, v := range x {
		bits := math.Float32bits(v)
		binary.LittleEndian.PutUint16(b[2*i:2*i+2], uint16((bits+0x7fff+bits>>16&1)>>16))
	}
}

// encodeQ8 quantises floats to Q8_0 exactly as the function quantized in Python's _format/precision.py does. Unlike
// llama.cpp, both divide by the rounded scale, and round ties to even. A block without a finite scale, which Python
// never quantises, becomes zeros.
func encodeQ8(b []byte, x []float32) {
	const (
		sign       = 1 << 31
		leastScale = 0x1p-24
		// Adding this number rounds a small one to an integer, which is then in the low bits of the sum.
		rounder     = 0x1.8p23
		rounderBits = 0x4b400000
	)
	for ; len(x) > 0; x, b = x[q8Elements:], b[q8Bytes:] {
		values, block := (*[q8Elements]float32)(x), (*[q8Bytes]byte)(b)
		var largest uint32 // The bits of magnitudes compare like the magnitudes.
		for _, v := range values {
			largest = max(largest, math.Float32bits(v)&^sign)
		}
		scale := float16.Fromfloat32(math.Float32frombits(largest) / math.MaxInt8)
		if !scale.IsFinite() {
			clear(block[:])
			continue
		}
		binary.LittleEndian.PutUint16(block[:], scale.Bits())
		divisor := max(scale.Float32(), leastScale)
		for i, v := range values {
			integer := int32(math.Float32bits(float32(v/divisor)+rounder)) - rounderBits
			block[2+i] = byte(min(max(integer, -math.MaxInt8), math.MaxInt8))
		}
	}
}
