package array

import (
	"math"
	"sync"
	"sync/atomic"
)

// A knownConstant is a cached scalar array for a Go number, because a loop uses the same few numbers repeatedly.
type knownConstant struct {
	bits  uint64
	whole bool
	array *Array
}

const constantSlotBits = 8

// knownConstants is a direct-mapped cache.
var knownConstants = sync.OnceValue(func() *[1 << constantSlotBits]atomic.Pointer[knownConstant] {
	return new([1 << constantSlotBits]atomic.Pointer[knownConstant])
})

// constant returns the array of a float, or of a whole number that fits in int32.
func constant(value float64, whole bool) *Array {
	const goldenRatio = 0x9e3779b97f4a7c15 // as a fraction of 2^64, for Fibonacci hashing
	bits := math.Float64bits(value)
	hash := (bits ^ bits>>32) * goldenRatio >> (64 - constantSlotBits)
	if whole {
		hash ^= 1
	}
	slot := &knownConstants()[hash]
	if known := slot.Load(); known != nil && known.bits == bits && known.whole == whole {
		return known.array
	}
	var a *Array
	if whole {
		a = integerConstant(int(value))
		a.origin = fromConstant
	} else {
		a = floats(graph().Full(toFloat32(value)))
	}
	slot.Store(&knownConstant{bits, whole, a})
	return a
}
