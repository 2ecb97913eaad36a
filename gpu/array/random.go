package array

import (
	"math"
	"math/bits"
	"slices"
	"sync/atomic"

	"idlemesh/gpu/internal/runner/abort"
	"idlemesh/gpu/internal/runner/lazy"
	"idlemesh/gpu/kernel"
)

// A Random draws arrays from Philox4x32-10 on the device. The same seed and calls give the same numbers on every
// device, but not those of NumPy. Different seeds give independent streams, so a shard can use its index.
type Random struct {
	seed    uint64
	counter *atomic.Uint64
	dtype   DType
}

// NewRandom returns a generator of float32 at the start of the stream for a seed.
func NewRandom(seed int) *Random { return &Random{uint64(seed), new(atomic.Uint64), Float32} }

// As returns a generator whose Uniform and Normal give Float32 or Float64. It draws from the same stream as r.
func (r *Random) As(t DType) *Random { return &Random{r.seed, r.counter, t} }

// Uniform returns numbers from 0 up to 1.
func (r *Random) Uniform(shape ...int) *Array {
	return try(func() *Array {
		if !r.isWide() {
			return r.draw(kernel.Uniform, shape)
		}
		word := func(unused int) *Array { return r.draw(kernel.Bits, shape).as(Uint32).ShiftRight(unused).as(Float64) }
		return word(5).Mul(0x1p26).Add(word(6)).Mul(0x1p-53)
	})
}

// Normal returns numbers with a mean of 0 and a variance of 1. None exceeds 5.8 in magnitude, or 8.6 in float64.
func (r *Random) Normal(shape ...int) *Array {
	return try(func() *Array {
		if !r.isWide() {
			return r.draw(kernel.Normal, shape)
		}
		radius := Full(1).Sub(r.Uniform(shape...)).Log().Mul(-2).Sqrt() // This is the method of Box and Muller.
		return radius.Mul(r.Uniform(shape...).Mul(2 * math.Pi).Cos())
	})
}

func (r *Random) isWide() bool {
	if r.dtype != Float32 && r.dtype != Float64 {
		abort.Errorf("a generator draws float32 or float64, not %v; use Integers, or AsType on its result", r.dtype)
	}
	return r.dtype == Float64
}

func (r *Random) draw(distribution kernel.Function, shape []int) *Array {
	beforeChange(always)
	used := uint64(ceilDiv(count(shape), lazy.NumbersPerCounter))
	numbers := graph().Random(distribution, r.seed, r.counter.Add(used)-used, slices.Clone(shape))
	if distribution == kernel.Bits {
		return newArray(Int32, numbers)
	}
	return newArray(Float32, numbers)
}

// Integers returns int64 numbers from low up to high, without high. Their probabilities are equal within one part in
// 2^20.
func (r *Random) Integers(low, high int, shape ...int) *Array {
	const spareBits, byteBits, most = 20, 8, 1 << 53
	return try(func() *Array {
		n := high - low
		if high <= low || n < 1 || n > most {
			abort.Errorf("the range from %d up to %d must hold 1 to 2^53 numbers", low, high)
		}
		// The result is the whole part of n times a random fraction, by long multiplication from its last byte on.
		carry := Full(0)
		for range ceilDiv(bits.Len(uint(n))+spareBits, byteBits) {
			digit := r.draw(kernel.Uniform, shape).Mul(1 << byteBits).as(Int32).within(Uint8.limits()).as(Int64)
			carry = digit.Mul(n).Add(carry).ShiftRight(byteBits).within(between(0, n-1))
		}
		return carry.Add(low)
	})
}

// Permutation returns the int64 numbers from 0 to n-1 in a random order.
func (r *Random) Permutation(n int) *Array {
	// A random sort key has only 24 bits, and ties keep their order. One shuffle would be biased, so there are two.
	keys := r.As(Float32)
	return keys.Uniform(n).ArgSort(0).At(keys.Uniform(n).ArgSort(0))
}
