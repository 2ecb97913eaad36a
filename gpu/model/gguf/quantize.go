package gguf

import (
	"encoding/binary"
	"math"

	"github.com/x448/float16"

	"idlemesh/gpu/kernel"
)

// encoders maps each type that Convert can produce to a function that encodes one block into zeroed bytes.
var encoders = map[Type]func(block []byte, x []float32){
	F32: func(b []byte, x []float32) { binary.LittleEndian.PutUint32(b, math.Float32bits(x[0])) },
	F16: func(b []byte, x []float32) { putHalf(b, x[0]) },
	Q8:  quantizeQ80,
	Q50: quantizeQ50,
	Q4K: func(b []byte, x []float32) { quantizeAffineK(b, x, 4) },
	Q5K: func(b []byte, x []float32) { quantizeAffineK(b, x, 5) },
	Q6K: quantizeQ6K,
}

// putHalf stores v as a float16 and returns the value that a reader will see.
func putHalf(b []byte, v float32) float32 {
	h := float16.Fromfloat32(v)
	binary.LittleEndian.PutUint16(b, h.Bits())
	return h.Float32()
}

func abs(v float32) float32 { return math.Float32frombits(math.Float32bits(v) &^ (1 << 31)) }

// extreme returns the first element of x with the largest magnitude.
func extreme(x []float32) (e float32) {
	for _, v := range x {
		if abs(v) > abs(e) {
			e = v
		}
	}
	return e
}

// ratio returns a/b, or zero if b is zero, so that a block of zeros is encoded as zeros.
func ratio(a, b float32) float32 {
	if b == 0 {
		return 0
	}
	return a / b
}

// nearest rounds v to the nearest integer within [lo, hi], with ties to even. Adding 1.5·2^23 leaves that integer in
// the low bits of the mantissa.
func nearest(v float32, lo, hi int) int {
	return min(max(int(math.Float32bits(float32(v)+0x1.8p23))-0x4b400000, lo), hi)
}

func quantizeQ80(b []byte, x []float32) {
	scale := abs(extreme(x)) / 127
	putHalf(b, scale)
	inverse := ratio(1, scale)
	for i, v := range x {
		b[2+i] = byte(int8(math.Round(float64(v * inverse))))
	}
}

func quantizeQ50(b []byte, x []float32) {
	scale := extreme(x) / -16
	putHalf(b, scale)
	inverse := ratio(1, scale)
	for i, v := range x {
		q := byte(min(int(float32(v*inverse)+16.5), 31))
		b[2+i/8] |= q >> 4 << (i % 8)
		b[6+i%16] |= q & 15 << (i / 16 * 4)
	}
}

// quantizeAffineK encodes a Q4_K or Q5_K super-block: eight groups of 32 weights, each with a 6-bit scale and minimum.
func quantizeAffineK(b []byte, x []float32, bits int) {
	var scales, mins [8]float32
	top := 1<<bits - 1
	for g := range scales {
		scales[g], mins[g] = fitAffine(x[g*kernel.Block:][:kernel.Block], top)
	}
	maxScale, maxMin := extreme(scales[:]), extreme(mins[:])
	scaleUnit, minUnit := putHalf(b, maxScale/63), putHalf(b[2:], maxMin/63)
	nibbles := b[len(b)-128:]
	for g := range scales {
		s, m := byte(nearest(ratio(63, maxScale)*scales[g], 0, 63)), byte(nearest(ratio(63, maxMin)*mins[g], 0, 63))
		if g < 4 {
			b[4+g], b[8+g] = s, m
		} else {
			b[8+g] = s&15 | m<<4
			b[g] |= s >> 4 << 6
			b[4+g] |= m >> 4 << 6
		}
		// The weights are rounded against the stored scale and minimum, which absorbs the rounding of those two.
		scale, minimum := scaleUnit*float32(s), minUnit*float32(m)
		for i, v := range x[g*kernel.Block:][:kernel.Block] {
			q := byte(nearest(ratio(v+minimum, scale), 0, top))
			nibbles[g/2*32+i] |= q & 15 << (g % 2 * 4)
			if bits == 5 {
				b[16+i] |= q >> 4 << g
			}
		}
	}
}

// fitAffine approximates a group by scale·q - minimum, with integers q in [0, top] and a minimum of at least zero. It
// rounds the group on a range of grids, refits each by weighted least squares, and keeps the best. Large weights
// count more, because they affect the output more.
func fitAffine(x []float32, top int) (scale, minimum float32) {
	var w, q [kernel.Block]float32
	lo, hi, squares := float32(0), x[0], float32(0)
	for _, v := range x {
		lo, hi, squares = min(lo, v), max(hi, v), squares+v*v
	}
	if hi == lo {
		return 0, -lo
	}
	var sumW, sumX float32
	rms := float32(math.Sqrt(float64(squares / kernel.Block)))
	for i, v := range x {
		w[i] = rms + abs(v)
		sumW, sumX = sumW+w[i], sumX+w[i]*v
	}
	round := func(levels float32) (sumQ, sumQQ, sumQX float32) {
		inverse := levels / (hi - lo)
		for i, v := range x {
			q[i] = float32(nearest(inverse*(v-lo), 0, top))
			wq := w[i] * q[i]
			sumQ, sumQQ, sumQX = sumQ+wq, sumQQ+wq*q[i], sumQX+wq*v
		}
		return sumQ, sumQQ, sumQX
	}
	loss := func(scale, offset float32) (sum float32) {
		for i, v := range x {
			d := scale*q[i] + offset - v
			sum += w[i] * (d * d)
		}
		return sum
	}
	round(float32(top))
	scale = 1 / (float32(top) / (hi - lo))
	best := loss(scale, lo)
	for step := range 21 {
		sumQ, sumQQ, sumQX := round(-1 + 0.1*float32(step) + float32(top))
		det := sumW*sumQQ - sumQ*sumQ
		if !(det > 0) {
			continue
		}
		s, offset := (sumW*sumQX-sumX*sumQ)/det, (sumQQ*sumX-sumQ*sumQX)/det
		if offset > 0 {
			s, offset = sumQX/sumQQ, 0
		}
		if l := loss(s, offset); l < best {
			best, scale, lo = l, s, offset
		}
	}
	return scale, -lo
}

// quantizeQ6K encodes a Q6_K super-block: sixteen groups of 16 weights, each with a signed 8-bit scale.
func quantizeQ6K(b []byte, x []float32) {
	var scales [16]float32
	for g := range scales {
		scales[g] = fitSymmetric(x[16*g:][:16], 32)
	}
	inverse := ratio(-128, extreme(scales[:]))
	unit := putHalf(b[208:], ratio(1, inverse))
	for g := range scales {
		s := nearest(inverse*scales[g], -128, 127)
		b[192+g] = byte(s)
		for e := 16 * g; e < 16*g+16; e++ {
			q, row, i := byte(nearest(ratio(x[e], unit*float32(s)), -32, 31)+32), e/32, e%32
			b[row/4*64+row%2*32+i] |= q & 15 << (row / 2 % 2 * 4)
			b[128+row/4*32+i] |= q >> 4 << (row % 4 * 2)
		}
	}
}

// fitSymmetric is like fitAffine for scale·q with q in [-limit, limit), and weights each error by the squared value.
func fitSymmetric(x []float32, limit int) (scale float32) {
	largest, best := extreme(x), float32(0)
	if abs(largest) < 1e-15 {
		return 0
	}
	for step := -9; step <= 9; step++ {
		inverse := -(float32(limit) + 0.1*float32(step)) / largest
		var sumQX, sumQQ float32
		for _, v := range x {
			q := float32(nearest(inverse*v, -limit, limit-1))
			sumQX, sumQQ = sumQX+v*v*v*q, sumQQ+v*v*q*q
		}
		if sumQQ > 0 && sumQX*sumQX > best*sumQQ {
			scale = sumQX / sumQQ
			best = scale * sumQX
		}
	}
	return scale
}
