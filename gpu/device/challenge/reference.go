package challenge

import (
	"math"
	"slices"
)

// These functions recompute single rows in plain Go, because a gateway's process never opens a device.

// integers returns n signed bytes, a multiple of 16, as kernel.Random generates them from a seed and a counter.
func integers(seed, counter uint64, n int) []int8 {
	out := make([]int8, 0, n)
	for ; len(out) < n; counter++ {
		for _, w := range philox(seed, counter) {
			out = append(out, int8(w), int8(w>>8), int8(w>>16), int8(w>>24))
		}
	}
	return out
}

// philox is the counter-based RNG Philox4x32-10.
func philox(seed, counter uint64) [4]uint32 {
	c, k0, k1 := [4]uint32{uint32(counter), uint32(counter >> 32)}, uint32(seed), uint32(seed>>32)
	for range 10 {
		x, y := uint64(c[0])*0xD2511F53, uint64(c[2])*0xCD9E8D57
		c = [4]uint32{uint32(y>>32) ^ c[1] ^ k0, uint32(y), uint32(x>>32) ^ c[3] ^ k1, uint32(x)}
		k0, k1 = k0+0x9E3779B9, k1+0xBB67AE85
	}
	return c
}

// counterOf returns the Philox counter of a row's first 16 elements.
func counterOf(row uint32) uint64 { return rowCounter + uint64(row)*depth/16 }

func productRow(seed uint64, row uint32, matrix []int8) []int32 {
	var sums [width]int32
	for k, a := range integers(seed, counterOf(row), depth) {
		for n, b := range (*[width]int8)(matrix[k*width:]) {
			sums[n] += int32(a) * int32(b)
		}
	}
	return sums[:]
}

func rowMaximum(product []int32) float64 { return float64(slices.Max(product)) }

// rectifiedDot returns the dot product of max(product, 0) and a vector. The tolerance is twice the worst rounding error
// of that sum in binary32, in any order, and about 1 % of a typical result.
func rectifiedDot(product []int32, vector []int8) (dot, tolerance float64) {
	var magnitude float64
	for n, p := range product {
		term := float64(max(p, 0)) * float64(vector[n])
		dot, magnitude = dot+term, magnitude+math.Abs(term)
	}
	return dot, 2 * width * 0x1p-24 * magnitude
}
