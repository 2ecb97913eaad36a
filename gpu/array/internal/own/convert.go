package own

import "math"

// limbBits is the width of the low limb in which package array holds a large int32.
const limbBits = 16

// joinLimbs returns high·2^16 + low. A whole int32 may also be passed as low, with a high of zero.
func joinLimbs(high, low float32) int32 { return int32(high)<<limbBits + int32(low) }

// HighLimb returns the signed upper 16 bits of an int32 that is passed as its bits. One kernel for both limbs would be
// slower, because its two results would have to be copied apart.
//
//idlemesh:kernel
func HighLimb(x uint32) float32 { return float32(int32(x) >> limbBits) }

//idlemesh:kernel
func LowLimb(x uint32) float32 { return float32(int32(x) & (1<<limbBits - 1)) }

//idlemesh:kernel
func LimbsToUint32(high, low float32) uint32 { return uint32(joinLimbs(high, low)) }

//idlemesh:kernel
func LimbsToInt64(high, low float32) int64 { return int64(joinLimbs(high, low)) }

//idlemesh:kernel
func Uint32ToInt64(x uint32) int64 { return int64(x) }

//idlemesh:kernel
func Int64ToUint32(x int64) uint32 { return uint32(x) }

//idlemesh:kernel
func Int64ToFloat64(x int64) float64 { return float64(x) }

//idlemesh:kernel
func Uint64ToFloat64(x uint64) float64 { return float64(x) }

//idlemesh:kernel
func Float32ToFloat64(x float32) float64 { return float64(x) }

//idlemesh:kernel
func Float64ToFloat32(x float64) float32 { return float32(x) }

// Float64ToInt64 truncates to the nearest integer from low to high, and makes NaN zero. Go leaves both to the platform.
//
//idlemesh:kernel
func Float64ToInt64(x float64, low, high int64) int64 { return saturate(x, low, high) }

//idlemesh:kernel
func Float64ToUint64(x float64) uint64 { return saturate[uint64](x, 0, math.MaxUint64) }

func saturate[T int64 | uint64](x float64, low, high T) T {
	switch {
	case math.IsNaN(x):
		return 0
	case x <= float64(low):
		return low
	case x >= float64(high):
		return high
	}
	return T(x)
}

// DigitBits is the width of a digit of a sort key. A float32 holds such a digit exactly.
const DigitBits = 22

func digit(key uint64, shift int32) float32 {
	return float32(int32(key >> uint32(shift) & (1<<DigitBits - 1)))
}

// DigitUint32 returns one digit, for a radix sort, of an unsigned key that sorts like x.
//
//idlemesh:kernel
func DigitUint32(x uint32, shift int32) float32 { return digit(uint64(x), shift) }

//idlemesh:kernel
func DigitInt64(x int64, shift int32) float32 { return digit(uint64(x)^1<<63, shift) }

//idlemesh:kernel
func DigitUint64(x uint64, shift int32) float32 { return digit(x, shift) }

// DigitFloat64 returns one radix sort digit of a key that sorts like x, with NaN last and both zeros equal.
//
//idlemesh:kernel
func DigitFloat64(x float64, shift int32) float32 {
	switch {
	case math.IsNaN(x):
		return digit(math.MaxUint64, shift)
	case x < 0:
		return digit(^math.Float64bits(x), shift)
	}
	return digit(math.Float64bits(x)|1<<63, shift)
}
