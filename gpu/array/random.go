package array

import (
	"math"
	"math/bits"
	"slices"
	"sync/atomic"

	"idlemesh/gpu/array/internal/lazy"
	"idlemesh/gpu/internal/runner/abort"
	"idlemesh/gpu/kernel"
)

// A Random draws arrays from Philox4x32-10 on the device. The same seed and calls give the same numbers on every
// device, but not those of NumPy. Different seeds give independent streams, so a shard can use its index.
type Random struct {
	seed    uint64
	counter atomic.Uint64
}

// NewRandom returns a generator at the start of the stream for a seed.
func NewRandom(seed int) *Random { return &Random{seed: uint64(seed)} }

// Uniform returns float32 numbers from 0 up to 1.
func (r *Random) Uniform(shape ...int) *Array { return r.draw(kernel.Uniform, shape) }

// Normal returns float32 numbers with a mean of 0 and a variance of 1. None exceeds 5.8 in magnitude.
func (r *Random) Normal(shape ...int) *Array { return r.draw(kernel.Normal, shape) }

func (r *Random) draw(distribution kernel.Function, shape []int) *Array {
	return try(func() *Array {
		used := uint64(ceilDiv(count(shape), lazy.NumbersPerCounter))
		return floats(graph().Random(distribution, r.seed, r.counter.Add(used)-used, slices.Clone(shape)))
	})
}

// Integers returns int32 numbers from low up to high, without high. Their probabilities are equal within one part in
// 2^20.
func (r *Random) Integers(low, high int, shape ...int) *Array {
	const spareBits = 20
	return try(func() *Array {
		n := high - low
		if n < 1 || n > math.MaxInt32 || !anyInt32().contains(interval{low, high - 1}) {
			abort.Errorf("the range from %d up to %d must hold 1 to 2^31-1 numbers of int32", low, high)
		}
		// The result is the whole part of n times a random fraction, by long multiplication from its last byte on.
		carry := integerConstant(0)
		for range ceilDiv(bits.Len(uint(n))+spareBits, byteBits) {
			digit := integers(r.Uniform(shape...).Scale(byteBase).Floor().tensor(), interval{0, byteBase - 1})
			upper, lower := carry.split(byteBits)
			overflow, _ := digit.Mul(n % byteBase).Add(lower).split(byteBits)
			carry = digit.Mul(n / byteBase).Add(upper).Add(overflow).within(interval{0, n - 1})
		}
		return carry.Add(low)
	})
}

// Permutation returns the int32 numbers from 0 to n-1 in a random order.
func (r *Random) Permutation(n int) *Array {
	// A random sort key has only 24 bits, and ties keep their order. One shuffle would be biased, so there are two.
	return r.Uniform(n).ArgSort(0).At(r.Uniform(n).ArgSort(0))
}
