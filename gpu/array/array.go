package array

import (
	"slices"
	"sync"
	"sync/atomic"

	"idlemesh/gpu/array/internal/lazy"
	"idlemesh/gpu/internal/runner/abort"
	"idlemesh/gpu/internal/runner/machine"
	"idlemesh/sandbox/guest"
)

// An Array is an immutable n-dimensional array on the device, or the error that prevented it.
type Array struct {
	dtype DType
	// parts has one tensor, or two of equal shape: the real and the imaginary part, or the limbs of large integers.
	parts  []*lazy.Tensor
	room   [2]*lazy.Tensor // backs parts, which saves an allocation
	bounds interval        // of booleans and integers
	wide   *wide           // holds the elements instead of parts, if the type is wide
	err    error

	repeats atomic.Int32 // caches the result of mostRepeats; zero until then
	origin  origin       // of Int32
}

// graph returns the one computation graph that all arrays share, because a task has one current device.
var graph = sync.OnceValue(func() *lazy.Graph {
	return lazy.New(guest.Device{}, machine.Target{GPU: guest.GPUBackend() != ""})
})

func floats(t *lazy.Tensor) *Array { return (&Array{dtype: Float32}).addPart(t) }

func booleans(t *lazy.Tensor) *Array { return (&Array{dtype: Bool, bounds: interval{0, 1}}).addPart(t) }

// addPart appends a part to an array that is being built, and returns the array.
func (a *Array) addPart(t *lazy.Tensor) *Array {
	a.room[len(a.parts)] = t
	a.parts = a.room[:len(a.parts)+1]
	return a
}

// DType returns the type of the elements.
func (a *Array) DType() DType { return a.dtype }

// Shape returns the lengths of the axes. For a failed array it panics with the array's error, because an empty shape
// would only cause an index panic that hides the cause.
func (a *Array) Shape() []int {
	if err := a.Err(); err != nil {
		panic(err)
	}
	return append([]int{}, a.shape()...)
}

// Dim returns the length of an axis, or zero for a failed array. Like a slice's index, a wrong axis panics.
func (a *Array) Dim(axis int) (n int) {
	if a.Err() != nil {
		return 0
	}
	if err := catch(func() { n = a.shape()[a.axis(axis)] }); err != nil {
		panic(err)
	}
	return n
}

// Size returns the number of elements, or zero for a failed array.
func (a *Array) Size() int {
	if a.Err() != nil {
		return 0
	}
	return count(a.shape())
}

// tensor returns the first part.
func (a *Array) tensor() *lazy.Tensor {
	a.requireNarrow()
	return a.parts[0]
}

func (a *Array) shape() []int {
	abort.On(a.Err())
	if a.wide != nil {
		return a.wide.shape
	}
	return a.parts[0].Shape()
}

func (a *Array) rank() int { return len(a.shape()) }

// axis checks an axis, and resolves a negative one from the end.
func (a *Array) axis(axis int) int { return a.axisOf(axis, a.rank()) }

// axisOf checks an axis of a result with the given rank, and resolves a negative one from the end.
func (a *Array) axisOf(axis, rank int) int {
	if axis < -rank || axis >= rank {
		abort.Errorf("axis %d is out of range for shape %v", axis, a.shape())
	}
	return (axis + rank) % rank
}

// axes resolves a list of distinct axes.
func (a *Array) axes(list []int) (resolved []int) {
	for _, axis := range list {
		if slices.Contains(resolved, a.axis(axis)) {
			abort.Errorf("the axes %v repeat one of shape %v", list, a.shape())
		}
		resolved = append(resolved, a.axis(axis))
	}
	return resolved
}

// each applies f to every part of a. The result keeps the type and the bounds, so for integers and wide types f must
// only move or select elements, and not compute new values.
func (a *Array) each(f func(*lazy.Tensor) *lazy.Tensor) *Array {
	abort.On(a.Err())
	if a.wide != nil {
		return a.rearrange(f)
	}
	out := &Array{dtype: a.dtype, bounds: a.bounds, origin: a.origin}
	for _, part := range a.parts {
		out.addPart(f(part))
	}
	return out
}

// merge applies f, which may only move or select elements, to several arrays, as for a concatenation. It promotes the
// arrays to one type. If an array of that type takes two tensors, for complex numbers or the limbs of large integers,
// it calls f once with the first tensors of all arrays and once with the second.
func merge(f func(parts []*lazy.Tensor) *lazy.Tensor, arrays ...*Array) *Array {
	arrays = promote(Bool, arrays...)
	if arrays[0].wide != nil {
		return mergeWide(f, arrays)
	}
	out, count := &Array{dtype: arrays[0].dtype, bounds: arrays[0].bounds, origin: arrays[0].origin}, 1
	for i, a := range arrays {
		if i > 0 {
			out.origin = out.origin.with(a.origin)
		}
		out.bounds = out.bounds.union(a.bounds)
		count = max(count, len(a.parts))
	}
	n := len(arrays)
	columns := make([]*lazy.Tensor, count*n)
	for i, a := range arrays {
		if len(a.parts) < count {
			columns[i], columns[n+i] = a.limbs()
			continue
		}
		for j, part := range a.parts {
			columns[j*n+i] = part
		}
	}
	for j := range count {
		out.addPart(f(columns[j*n : (j+1)*n]))
	}
	return out
}
