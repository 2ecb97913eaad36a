// Package own has the own kernels with which package array does what the kernel table cannot: arithmetic on 64 bits and
// on unsigned integers, and bit operations.
//
// The kernel table lists the device's built-in operations, whereas an own kernel is a Go function that a module brings.
// It runs once for each item, like a GPU thread. It cannot be generic, so there is one for each type, which calls a
// generic function. Operations of similar cost share a kernel, because all calls of a kernel start from one estimate of
// its fuel. A module carries only the kernels that its program refers to. The functions are pure.
package own

import "math"

// An Op selects the operation of a kernel.
type Op int32

// These are the operations. Their results are those of NumPy.
const (
	Add Op = iota
	Sub
	Mul
	Min
	Max
	And
	Or
	Xor
	ShiftLeft
	ShiftRight

	FloorDiv
	Mod

	Equal
	NotEqual
	Less
	LessEqual
)

type integer interface {
	int32 | uint32 | int64 | uint64
}

type number interface{ integer | float64 }

// combine applies an operation from Add to Max.
func combine[T number](op Op, a, b T) T {
	switch op {
	case Add:
		return a + b
	case Sub:
		return a - b
	case Mul:
		return a * b
	case Min:
		return min(a, b)
	}
	return max(a, b)
}

//idlemesh:kernel
func CombineUint32(op Op, a, b uint32) uint32 { return combine(op, a, b) }

//idlemesh:kernel
func CombineInt64(op Op, a, b int64) int64 { return combine(op, a, b) }

//idlemesh:kernel
func CombineUint64(op Op, a, b uint64) uint64 { return combine(op, a, b) }

//idlemesh:kernel
func CombineFloat64(op Op, a, b float64) float64 { return combine(op, a, b) }

// compare returns 1 or 0 as a float, which is how the device holds a boolean.
func compare[T number](op Op, a, b T) float32 {
	if op == Equal && a == b || op == NotEqual && a != b || op == Less && a < b || op == LessEqual && a <= b {
		return 1
	}
	return 0
}

//idlemesh:kernel
func CompareUint32(op Op, a, b uint32) float32 { return compare(op, a, b) }

//idlemesh:kernel
func CompareInt64(op Op, a, b int64) float32 { return compare(op, a, b) }

//idlemesh:kernel
func CompareUint64(op Op, a, b uint64) float32 { return compare(op, a, b) }

//idlemesh:kernel
func CompareFloat64(op Op, a, b float64) float32 { return compare(op, a, b) }

//idlemesh:kernel
func Quotient(a, b float64) float64 { return a / b }

// divide applies FloorDiv or Mod. Both are zero for a divisor of zero.
func divide[T integer](op Op, a, b T) T {
	if b == 0 {
		return 0
	}
	quotient := a / b
	rest := a - quotient*b
	if rest != 0 && (rest < 0) != (b < 0) {
		quotient--
		rest += b
	}
	if op == Mod {
		return rest
	}
	return quotient
}

//idlemesh:kernel
func DivideUint32(op Op, a, b uint32) uint32 { return divide(op, a, b) }

//idlemesh:kernel
func DivideInt64(op Op, a, b int64) int64 { return divide(op, a, b) }

//idlemesh:kernel
func DivideUint64(op Op, a, b uint64) uint64 { return divide(op, a, b) }

// DivideFloat64 derives the quotient from the exact remainder, so that both agree.
//
//idlemesh:kernel
func DivideFloat64(op Op, a, b float64) float64 {
	rest := math.Mod(a, b)
	quotient := math.RoundToEven((a - rest) / b)
	if rest != 0 && (rest < 0) != (b < 0) {
		quotient--
		rest += b
	}
	switch {
	case op == Mod:
		return math.Copysign(rest, b)
	case b == 0:
		return a / b
	}
	return quotient
}

// power returns base to an exponent, which must not be negative.
func power[T integer](base, exponent T) T {
	result := T(1)
	for ; exponent > 0; exponent >>= 1 {
		if exponent&1 == 1 {
			result *= base
		}
		base *= base
	}
	return result
}

//idlemesh:kernel
func PowerUint32(a, b uint32) uint32 { return power(a, b) }

//idlemesh:kernel
func PowerUint64(a, b uint64) uint64 { return power(a, b) }

//idlemesh:kernel
func PowerInt64(a, b int64) int64 { return power(a, b) }

//idlemesh:kernel
func PowerFloat64(a, b float64) float64 { return math.Pow(a, b) }
