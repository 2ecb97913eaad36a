package array

import (
	"sync"

	"idlemesh/gpu/array/internal/lazy"
)

// Full returns an array that repeats a value, in the value's type: Full(0, n) is int32, and Full(0.0, n) is float32.
// Without a shape, it makes an array of a number, as in Full(1).Div(x).
func Full(value Operand, shape ...int) *Array {
	return try(func() *Array {
		a := toArray(value).BroadcastTo(shape...)
		if len(shape) > 0 && a.origin == fromConstant {
			a.origin = fromDefault // The result is a real array now, so it no longer adapts like a Go number.
		}
		return a
	})
}

// Zeros returns float32 zeros.
func Zeros(shape ...int) *Array { return Full(0.0, shape...) }

// Ones returns float32 ones.
func Ones(shape ...int) *Array { return Full(1.0, shape...) }

// Eye returns the float32 identity matrix with n rows.
func Eye(n int) *Array { return Arange(n).OneHot(n) }

// countingLen is the number of integers that Arange uploads. It computes longer ranges from those.
const countingLen = 4096

var counting = sync.OnceValue(func() *lazy.Tensor {
	numbers := make([]float32, countingLen)
	for i := range numbers {
		numbers[i] = float32(i)
	}
	return graph().Upload(numbers, countingLen)
})

// Arange returns the int32 numbers from 0 to n-1.
func Arange(n int) *Array {
	return try(func() *Array {
		bounds := interval{0, max(n-1, 0)}
		if n <= countingLen {
			return integers(counting().Range(0, 0, max(n, 0)), bounds)
		}
		starts := Arange(ceilDiv(n, countingLen)).Mul(countingLen)
		return starts.ExpandDims(1).Add(Arange(countingLen)).Reshape(-1).Slice(0, 0, n).within(bounds)
	})
}

// Linspace returns n evenly spaced float32 numbers, of which the first is start and the last is end.
func Linspace(start, end float64, n int) *Array {
	step := (end - start) / float64(max(n-1, 1))
	return try(func() *Array {
		// In float32, elements that NumPy makes exactly zero or whole would be slightly off. The module therefore
		// computes the elements in float64, and uploads them.
		buffer := make([]float32, min(count([]int{n}), transferLen))
		return upload(n, func(from, to int) any {
			elements := buffer[:to-from]
			for i := range elements {
				elements[i] = float32(float64(float64(from+i)*step) + start)
			}
			if to == n && n > 1 {
				elements[len(elements)-1] = float32(end)
			}
			return elements
		})
	})
}

func ceilDiv(a, b int) int { return (a + b - 1) / b }
