// Package fma32 computes the fused multiply-add of float32, which package math lacks.
package fma32

import "math"

// minNormalBits is the float64 bit pattern of the smallest normal float32.
const minNormalBits = uint64(1023-126) << 52

// FMA returns x·y + z rounded once to float32, like a hardware fused multiply-add, as kernel.Specs requires.
//
// The product of two float32 values is exact in float64, but the sum and the conversion each round. This double
// rounding only matters if the sum lies exactly halfway between two float32 values, or is subnormal. RoundToOdd
// handles those cases.
func FMA(x, y, z float32) float32 {
	p := float64(x) * float64(y)
	t := p + float64(z)
	if MayDoubleRound(t) {
		return RoundToOdd(p, float64(z))
	}
	return float32(t)
}

// MayDoubleRound reports whether converting t to float32 could suffer from double rounding.
func MayDoubleRound(t float64) bool {
	b := math.Float64bits(t)
	return uint32(b)<<3 == 1<<31 || b<<1-1 < minNormalBits<<1-1
}

// RoundToOdd returns p + z correctly rounded to float32. It truncates the float64 sum and sets the last bit if the
// sum was inexact, so that the final conversion never sees a false tie.
//
//go:noinline
func RoundToOdd(p, z float64) float32 {
	s := p + z
	if math.IsNaN(s) || math.IsInf(s, 0) {
		return float32(s)
	}
	// Knuth's TwoSum gives the exact rounding error of the sum.
	q := s - p
	e := (p - (s - q)) + (z - q)
	b := math.Float64bits(s)
	if e != 0 && b&1 == 0 {
		if (e > 0) == (s > 0) {
			b++
		} else {
			b--
		}
	}
	return float32(math.Float64frombits(b))
}
