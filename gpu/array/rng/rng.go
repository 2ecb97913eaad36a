// Package rng draws random numbers in own kernels.
//
//	random := rng.New(seed, uint64(item))
//	x += drift + volatility*random.NormFloat32()
//
// The generator is Blackman and Vigna's xoshiro128++, which needs only 32-bit additions and shifts. Its numbers are the
// same natively, in a kernel, and in the SDKs for C and Rust. They are not for secrets. A Source is not safe for
// concurrent use.
package rng

import (
	"math"
	"math/bits"

	"idlemesh/gpu/array/math32"
)

// A Source is the state of a generator, which New returns. It consists of numbers, so a kernel can return it and get it
// again in the next step.
type Source struct{ a, b, c, d uint32 }

// New returns the generator of one stream. Give each item its own, such as its position. Streams of different seeds or
// numbers start at unrelated points of a period of 2^128 − 1.
func New(seed, stream uint64) Source {
	key := splitMix(seed)
	low := splitMix(key ^ stream)
	high := splitMix(key + low)
	return Source{uint32(low), uint32(low >> 32), uint32(high), uint32(high>>32) | 1} // A state of zeros would stay so.
}

// splitMix returns the first number of SplitMix64 for a state.
func splitMix(z uint64) uint64 {
	z += 0x9e3779b97f4a7c15
	z = (z ^ z>>30) * 0xbf58476d1ce4e5b9
	z = (z ^ z>>27) * 0x94d049bb133111eb
	return z ^ z>>31
}

// Uint32 returns 32 random bits.
func (s *Source) Uint32() uint32 {
	result := bits.RotateLeft32(s.a+s.d, 7) + s.a
	c, d := s.c^s.a, s.d^s.b
	*s = Source{s.a ^ d, s.b ^ c, c ^ s.b<<9, bits.RotateLeft32(d, 11)}
	return result
}

// Uint32N returns each number below n with equal probability, by Lemire's method. It panics if n is 0.
func (s *Source) Uint32N(n uint32) uint32 {
	if n == 0 {
		panic("Uint32N needs a positive limit")
	}
	for {
		product := uint64(s.Uint32()) * uint64(n)
		if low := uint32(product); low >= n || low >= -n%n {
			return uint32(product >> 32)
		}
	}
}

// Float32 returns a uniform number in [0, 1).
func (s *Source) Float32() float32 { return float32(float32(int32(s.Uint32()>>8)) * 0x1p-24) }

// Float64 returns a uniform number in [0, 1).
func (s *Source) Float64() float64 {
	high := int64(s.Uint32())
	return float64(float64(high<<21|int64(s.Uint32()>>11)) * 0x1p-53)
}

// ExpFloat32 returns an exponential deviate with mean 1, which is at most 22.2.
func (s *Source) ExpFloat32() float32 {
	return 0 - math32.Log((float32(int32(s.Uint32()>>1))+0.5)*0x1p-31)
}

// NormFloat32 returns a standard normal deviate, whose magnitude is at most 6.7.
func (s *Source) NormFloat32() float32 {
	x, _ := s.NormPair()
	return x
}

// NormPair returns two independent standard normal deviates for the price of one. It uses the Box-Muller transform,
// which rejects nothing and so keeps the items of a kernel in step.
func (s *Source) NormPair() (x, y float32) {
	radius := math32.Sqrt(2 * s.ExpFloat32())
	sin, cos := math32.Sincos(s.Float32() * (2 * math.Pi))
	return float32(radius * cos), float32(radius * sin)
}
