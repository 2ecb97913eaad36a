package cpu

import (
	"math"
	"math/bits"

	"idlemesh/gpu/kernel"
)

// This file has the arithmetic of GemmRotated in plain Go.

// These are positions in a panelBlock of GemmRotated. It ends with an offset for each line; see offsetOf.
const (
	rotatedScales     = kernel.RotatedBlock / 4 * nr
	rotatedOffsets    = rotatedScales + nr
	rotatedBlockWords = rotatedOffsets + nr
)

// The integers of A are stored plus 128, because x86 multiplies unsigned by signed bytes.
const byteSigns = 0x80808080

// setRotated rotates and quantizes the elements of one line.
func (b panelBlock) setRotated(line int, v *[kernel.RotatedBlock]float32, isB bool) {
	hadamard(v)
	scale, factor := rotatedScale(v, isB)
	var sum int32
	for word := range len(v) / 4 {
		var packed uint32
		for i, x := range v[4*word:][:4] {
			q := int32(math.RoundToEven(float64(float32(x * factor))))
			packed, sum = packed|uint32(byte(q))<<(8*i), sum+q
		}
		if !isB {
			packed ^= byteSigns
		}
		b[word*nr+line] = packed
	}
	floats(b)[rotatedScales+line] = scale
	b[rotatedOffsets+line] = offsetOf(isB, scale, sum)
}

// addRotated adds the product of line i of a and line j of b to a sum.
func addRotated(sum float32, a panelBlock, i int, b panelBlock, j int) float32 {
	var d int32
	for word := 0; word < rotatedScales; word += nr {
		x, y := a[word+i]^byteSigns, b[word+j]
		for shift := 0; shift < 32; shift += 8 {
			d += int32(int8(x>>shift)) * int32(int8(y>>shift))
		}
	}
	return fma(float32(float32(d)*floats(a)[rotatedScales+i]), floats(b)[rotatedScales+j], sum)
}

// hadamard applies the signs and the Walsh-Hadamard transform of GemmRotated.
func hadamard(v *[kernel.RotatedBlock]float32) {
	for i := range v {
		if bits.OnesCount(uint((i/8)&(i%8)))%2 == 1 {
			v[i] = -v[i]
		}
	}
	for h := 1; h < len(v); h *= 2 {
		for i := range v {
			if i&h == 0 {
				v[i], v[i+h] = v[i]+v[i+h], v[i]-v[i+h]
			}
		}
	}
}

// rotatedScale returns the scale of a rotated block, and the factor that turns its elements into integers.
func rotatedScale(v *[kernel.RotatedBlock]float32, limitsPairs bool) (scale, factor float32) {
	var largest float32
	for i := 0; i < len(v); i += 2 {
		even, odd := max(v[i], -v[i]), max(v[i+1], -v[i+1]) // Go's max propagates NaN.
		if limitsPairs {
			even += odd
		}
		largest = max(largest, even, odd)
	}
	if !(largest < 0x1p100) {
		return canon(float32(math.NaN())), 0
	}
	return math.Float32frombits(math.Float32bits(largest*0x1.020408p-10) &^ 3), 127 / max(largest, 0x1p-100)
}

// A microkernel adds its integer sum to the bits of sumBias, which are then those of sumBias plus the sum. That spares
// it a conversion: one fma with a scale and with -sumBias times that scale gives the rounded product of sum and scale.
const sumBias float32 = 0x1.8p23

// offsetOf returns a panelBlock's offset for a line with the given scale and sum of integers.
func offsetOf(isB bool, scale float32, sum int32) uint32 {
	if isB {
		return math.Float32bits(sumBias) - uint32(128*sum)
	}
	return math.Float32bits(-sumBias * scale)
}
