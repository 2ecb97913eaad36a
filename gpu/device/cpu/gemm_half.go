package cpu

import (
	"math"

	"idlemesh/gpu/kernel"
)

// This file has the arithmetic of GemmHalf in plain Go. A CPU holds the integers as int16.

// These are positions in a panelBlock of GemmHalf.
const (
	halfScales     = kernel.RotatedBlock / 2 * nr
	halfBlockWords = halfScales + nr
)

// setHalves quantizes the elements of one line.
func (b panelBlock) setHalves(line int, v *[kernel.RotatedBlock]float32) {
	scale, factor := halfScale(v)
	for word := range len(v) / 2 {
		low, high := halfInteger(v[2*word]*factor), halfInteger(v[2*word+1]*factor)
		b[word*nr+line] = uint32(uint16(low)) | uint32(high)<<16
	}
	floats(b)[halfScales+line] = scale
}

// halfScale returns the scale of a block, and the factor that turns its elements into integers.
func halfScale(v *[kernel.RotatedBlock]float32) (scale, factor float32) {
	const exponentMask = 0x7f800000
	exponent := math.Float32bits(0x1p-100)
	for _, x := range v {
		exponent = max(exponent, math.Float32bits(x)&exponentMask)
	}
	// This power of two keeps the squares in range. It is zero for an infinity, whose square is then NaN.
	r := math.Float32frombits(exponentMask - exponent)
	var s [4]float32
	for i, x := range v {
		s[i%4] = fma(x*r, x*r, s[i%4])
	}
	length := float32(math.Sqrt(float64((s[0] + s[1]) + (s[2] + s[3]))))
	return length / kernel.HalfLength / r, kernel.HalfLength / max(length, 0x1p-10) * r
}

// halfInteger rounds x to an integer, and that to binary16, which has only even integers above 2,048.
func halfInteger(x float32) int16 {
	q := math.RoundToEven(float64(x))
	if math.Abs(q) > 2048 {
		q = 2 * math.RoundToEven(q/2)
	}
	return int16(q)
}

// addHalves adds the product of line i of a and line j of b to a sum.
func addHalves(sum float32, a panelBlock, i int, b panelBlock, j int) float32 {
	var d int32
	for word := 0; word < halfScales; word += nr {
		x, y := a[word+i], b[word+j]
		d += int32(int16(x))*int32(int16(y)) + int32(int16(x>>16))*int32(int16(y>>16))
	}
	return fma(float32(d), floats(a)[halfScales+i]*floats(b)[halfScales+j], sum)
}
