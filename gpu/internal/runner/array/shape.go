package array

import (
	"iter"
	"math"

	"idlemesh/gpu/internal/runner/abort"
)

// MaxRank is the largest number of axes of a tensor.
const MaxRank = 32

// Count returns the number of elements of a shape. The product of the nonzero dimensions must fit in 31 bits, which
// keeps every size and stride within the 32-bit fields of a kernel command.
func Count(shape []int) int {
	if len(shape) > MaxRank {
		abort.Errorf("a shape has %d axes; at most %d are supported", len(shape), MaxRank)
	}
	n, nonzero := 1, 1
	for _, d := range shape {
		if d < 0 {
			abort.Errorf("shape %v has a negative dimension", shape)
		}
		n, nonzero = n*d, nonzero*max(d, 1)
		if d > math.MaxInt32 || nonzero > math.MaxInt32 {
			abort.Errorf("shape %v has more than 2^31-1 elements", shape)
		}
	}
	return n
}

// Strides returns the strides of a dense row-major tensor, in elements.
func Strides(shape []int) []int {
	strides, n := make([]int, len(shape)), 1
	for i := len(shape) - 1; i >= 0; i-- {
		strides[i], n = n, n*shape[i]
	}
	return strides
}

// IsDense reports whether the strides describe a dense row-major tensor.
func IsDense(shape, strides []int) bool {
	n := 1
	for i := len(shape) - 1; i >= 0; i-- {
		if shape[i] != 1 && strides[i] != n {
			return false
		}
		n *= shape[i]
	}
	return true
}

// Coalesce drops axes of length 1 and merges neighbouring axes that are contiguous under every set of strides. The
// result has at least one axis.
func Coalesce(shape []int, strides ...[]int) (dims []int, merged [][]int) {
	merged = make([][]int, len(strides))
	for axis, d := range shape {
		if d == 1 {
			continue
		}
		last := len(dims) - 1
		contiguous := last >= 0
		for i, s := range strides {
			contiguous = contiguous && merged[i][last] == s[axis]*d
		}
		if contiguous {
			dims[last] *= d
		} else {
			dims, last = append(dims, d), last+1
		}
		for i, s := range strides {
			merged[i] = append(merged[i][:last], s[axis])
		}
	}
	if len(dims) == 0 {
		dims = []int{1}
		for i := range merged {
			merged[i] = []int{1}
		}
	}
	return dims, merged
}

// Broadcast returns the shape to which a and b broadcast under NumPy's rules.
func Broadcast(a, b []int) []int {
	if len(a) < len(b) {
		a, b = b, a
	}
	out := append([]int{}, a...)
	tail := out[len(a)-len(b):]
	for i, d := range b {
		if tail[i] == 1 {
			tail[i] = d
		} else if d != 1 && d != tail[i] {
			abort.Errorf("shapes %v and %v do not broadcast", a, b)
		}
	}
	return out
}

// Indices yields the position and the index of every element in row-major order. The index slice is reused.
func Indices(shape []int) iter.Seq2[int, []int] {
	return func(yield func(int, []int) bool) {
		index := make([]int, len(shape))
		for i := range Count(shape) {
			if !yield(i, index) {
				return
			}
			for axis := len(shape) - 1; axis >= 0; axis-- {
				if index[axis]++; index[axis] < shape[axis] {
					break
				}
				index[axis] = 0
			}
		}
	}
}

// Offset returns the position of an index under the given strides.
func Offset(index, strides []int) (offset int) {
	for axis, i := range index {
		offset += i * strides[axis]
	}
	return offset
}

// Index checks an index into an axis of length n, and resolves a negative one from the end.
func Index(i int64, n int) int {
	if i < -int64(n) || i >= int64(n) {
		abort.Errorf("index %d is out of range for an axis of length %d", i, n)
	}
	if i < 0 {
		return int(i) + n
	}
	return int(i)
}

// Restrided returns the strides with which a view that is not empty has another shape, or nil if there are none.
func Restrided(oldShape, oldStrides, shape []int) []int {
	dims, merged := Coalesce(oldShape, oldStrides)
	strides, group := make([]int, len(shape)), 0
	for i, d := range shape {
		if d == 1 {
			continue
		}
		if dims[group]%d != 0 {
			return nil
		}
		dims[group] /= d
		strides[i] = dims[group] * merged[0][group]
		if dims[group] == 1 {
			group++
		}
	}
	return strides
}
