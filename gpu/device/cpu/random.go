package cpu

import (
	"math"

	"idlemesh/gpu/kernel"
)

// random fills the words of Dst from index 4·lo up to 4·hi with random values.
func (o *call) random(lo, hi int) {
	p := o.c.Params
	seed := [2]uint32{p[kernel.RNGSeed], p[kernel.RNGSeedHigh]}
	counter := uint64(p[kernel.RNGCounter]) | uint64(p[kernel.RNGCounterHigh])<<32
	n := int(o.c.M) * int(o.c.N)
	dst := floats(o.dst)[4*lo : min(n, 4*hi)]
	switch p[kernel.RandomDistribution] {
	case kernel.Uniform:
		lo += o.uniformSIMD(dst, counter+uint64(lo), seed) / 4
	case kernel.Normal:
		lo += o.normalSIMD(dst, counter+uint64(lo), seed) / 4
	}
	for i := lo; i < hi; i++ {
		c := counter + uint64(i)
		w := philox([4]uint32{uint32(c), uint32(c >> 32)}, seed)
		switch p[kernel.RandomDistribution] {
		case kernel.Uniform:
			for j, x := range w {
				w[j] = math.Float32bits(uniformOf(x))
			}
		case kernel.Normal:
			for j := 0; j < 4; j += 2 {
				r := sqrt(-2 * log(float32(w[j]>>8+1)*0x1p-24))
				s, c := sincos(float64(w[j+1]>>8) * (6.283185307179586 * 0x1p-24))
				w[j], w[j+1] = math.Float32bits(float32(r*c)), math.Float32bits(float32(r*s))
			}
		}
		copy(o.dst[4*i:min(n, 4*i+4)], w[:])
	}
}

// uniformOf returns the number in [0, 1) that a random word stands for.
func uniformOf(word uint32) float32 { return float32(word>>8) * 0x1p-24 }
