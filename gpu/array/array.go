package array

import (
	"slices"
	"sync"

	"idlemesh/gpu/internal/runner/abort"
	"idlemesh/gpu/internal/runner/lazy"
	"idlemesh/gpu/internal/runner/machine"
	"idlemesh/gpu/kernel"
	"idlemesh/sandbox/guest"
)

// An Array is an immutable n-dimensional array on the device, or the error that prevented it.
type Array struct {
	// re holds the elements, or their real parts if im is not nil. Its type on the device may be another than that of
	// dtype, if it holds them exactly or if the array is untyped.
	re, im       *lazy.Tensor
	dtype        DType
	typing       typing
	isStepNumber bool     // see step_number.go
	formula      *formula // see formula.go
	guard        *guard   // of a mask; see guards.go
	bounds       interval // of booleans and integers
	err          *Error
}

// graph returns the one computation graph that all arrays share, because a task has one current device.
var graph = sync.OnceValue(func() *lazy.Graph {
	if !guest.KernelVersion().Has(kernel.ArrayMap) {
		abort.Errorf("upgrade meshctl, and submit the job again: its module %s", kernel.NeedsArrayKernels)
	}
	return lazy.New(guest.Device{}, machine.Target{GPU: guest.GPUBackend() != ""})
})

// newArray returns the real array of a tensor, whose integers may have any value.
func newArray(t DType, tensor *lazy.Tensor) *Array {
	a := &Array{dtype: t, re: tensor}
	if t.isWhole() {
		a.bounds = t.limits()
	}
	return a
}

// DType returns the type of the elements.
func (a *Array) DType() DType { return a.dtype }

// Shape returns the lengths of the axes. For a failed array it panics with the array's error, because an empty shape
// would only cause an index panic that hides the cause.
func (a *Array) Shape() []int {
	if err := a.failure(); err != nil {
		panic(returned(err))
	}
	return append([]int{}, a.shape()...)
}

// Dim returns the length of an axis, or zero for a failed array. Like a slice's index, a wrong axis panics.
func (a *Array) Dim(axis int) (n int) {
	if a.failure() != nil {
		return 0
	}
	if err := abort.Catch(func() { n = a.shape()[a.axis(axis)] }); err != nil {
		panic(located(err))
	}
	return n
}

// Size returns the number of elements, or zero for a failed array.
func (a *Array) Size() int {
	if a.failure() != nil {
		return 0
	}
	return count(a.shape())
}

// tensor returns the elements of a real array in the storage of its type.
func (a *Array) tensor() *lazy.Tensor {
	a.requireReal()
	return a.re.Cast(a.dtype.storage())
}

func (a *Array) shape() []int {
	abort.On(a.failure())
	return a.re.Shape()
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

// each applies f, which may only move or select elements, to every part of a. An untyped array stays so.
func (a *Array) each(f func(*lazy.Tensor) *lazy.Tensor) *Array {
	abort.On(a.failure())
	out := &Array{dtype: a.dtype, typing: min(a.typing, untyped), bounds: a.bounds, re: f(a.re)}
	if a.im != nil {
		out.im = f(a.im)
	}
	return out
}

// merge applies f, which may only move or select elements, to several arrays, as for a concatenation. It converts them
// to their common type, and calls f once for the real and once for the imaginary parts. The result is untyped if all
// arrays are.
func merge(f func(parts []*lazy.Tensor) *lazy.Tensor, arrays ...*Array) *Array {
	for _, a := range arrays {
		abort.On(a.failure())
	}
	out := &Array{dtype: resultType(arrays...), typing: untyped, bounds: arrays[0].bounds}
	isWide := false // Some untyped number has more digits than a float32.
	for _, a := range arrays {
		a.requireFit(arrays[0])
		arrays[0].requireFit(a)
		out.typing, out.bounds = min(out.typing, a.typing), out.bounds.union(a.bounds)
		isWide = isWide || a.hasMoreDigitsThanFloat32()
	}
	storage := out.dtype.storageFor(out.bounds)
	if out.typing == untyped && !out.dtype.isWhole() && isWide {
		storage = kernel.F64
	}
	parts := make([]*lazy.Tensor, len(arrays))
	for i, a := range arrays {
		parts[i] = a.partAs(a.re, storage)
	}
	out.re = f(parts)
	if !out.isReal() {
		parts = make([]*lazy.Tensor, len(arrays))
		for i, a := range arrays {
			parts[i] = a.partAs(a.im, storage)
		}
		out.im = f(parts)
	}
	return out
}

// partAs returns a part of a in a type of the device. A part that is nil counts as zeros.
func (a *Array) partAs(part *lazy.Tensor, storage kernel.DType) *lazy.Tensor {
	if part == nil {
		return graph().Zeros(storage, a.re.Shape()...)
	}
	return part.Cast(storage)
}

func (a *Array) hasMoreDigitsThanFloat32() bool {
	if a.dtype.isWhole() {
		return a.bounds.magnitude() > 1<<24
	}
	return a.re.DType() == kernel.F64 || a.im != nil && a.im.DType() == kernel.F64
}
