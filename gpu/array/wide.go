package array

import (
	"reflect"

	"idlemesh/gpu/array/internal/lazy"
	"idlemesh/gpu/array/internal/own"
	"idlemesh/gpu/internal/runner/abort"
	host "idlemesh/gpu/internal/runner/array"
)

const wordSize = 4

// A runner runs an own kernel, and returns its results.
//
// A module that can run own kernels needs a provider that allows them. Methods such as Add therefore never name
// runKernel, but use the runner of their wide operand. The linker then drops runKernel from a program that makes no
// wide array.
type runner func(kernel any, args ...any) []*Array

// A wide holds the elements of a wide type, as Go and files lay them out.
type wide struct {
	words lazy.Words
	shape []int
	run   runner
	// number is the only element of an array that stands for a Go number, and otherwise nil.
	number any
}

func wideArray(t DType, words lazy.Words, shape []int, run runner) *Array {
	return &Array{dtype: t, wide: &wide{words: words, shape: shape, run: run}}
}

// wideSize returns the bytes of an element.
func (t DType) wideSize() int {
	if t == Uint32 {
		return wordSize
	}
	return 2 * wordSize
}

// requireNarrow aborts if a has failed, or has a wide type.
func (a *Array) requireNarrow() {
	abort.On(a.Err())
	if a.wide != nil {
		abort.Errorf("this operation takes no array of %v; convert that with AsType(array.Float32)", a.dtype)
	}
}

// An ExactElement is a Go type whose DType is wide.
type ExactElement interface {
	uint32 | int64 | uint64 | float64
}

// FromSliceExact returns an array with a copy of the elements, in row-major order. Without a shape it is a vector.
// Unlike with [FromSlice], the array keeps the elements' wide type.
func FromSliceExact[T ExactElement](elements []T, shape ...int) *Array {
	return try(func() *Array {
		a := uploadSlice(elements, runKernel)
		if shape == nil {
			return a
		}
		return a.Reshape(shape...)
	})
}

func uploadSlice[T ExactElement](elements []T, run runner) *Array {
	t := elementLayout{number: reflect.TypeFor[T]()}.dtype()
	read := func(start, end int) []byte { return reinterpret[byte](elements[start:end]) }
	return uploadWide(t, []int{len(elements)}, run, read)
}

// uploadWide returns an array of the wide type t. It gets the elements piece by piece from read, which returns the
// bytes of those from start to end.
func uploadWide(t DType, shape []int, run runner, read func(start, end int) []byte) *Array {
	n, width := count(shape), t.wideSize()/wordSize
	words := graph().Empty(n * width)
	for start := 0; start < n; start += transferLen {
		words.Write(start*width, read(start, min(n, start+transferLen)))
	}
	return wideArray(t, words.AsWords(), shape, run)
}

// wideConstant returns the array of a real Go number. It aborts if an integer does not fit in the type.
func wideConstant(t DType, x Operand, run runner) *Array {
	switch t {
	case Uint32:
		return constantOf[uint32](x, run)
	case Int64:
		return constantOf[int64](x, run)
	case Uint64:
		return constantOf[uint64](x, run)
	}
	return constantOf[float64](x, run)
}

// constantOf returns a scalar wide array of type T for the Go number x.
func constantOf[T ExactElement](x Operand, run runner) *Array {
	var element []T
	switch v := reflect.ValueOf(x); {
	case v.CanInt():
		element = convertAll[T]([]int64{v.Int()})
	case v.CanUint():
		element = convertAll[T]([]uint64{v.Uint()})
	default:
		element = convertAll[T]([]float64{v.Float()})
	}
	a := uploadSlice(element, run)
	a.wide.shape = nil
	a.wide.number = element[0]
	return a
}

// kernelFor returns the kernel for the type of the wide array a.
func (a *Array) kernelFor(forUint32, forInt64, forUint64, forFloat64 any) any {
	return [...]any{forUint32, forInt64, forUint64, forFloat64}[a.dtype-Uint32]
}

// call runs an elementwise kernel with one result, using the runner of the wide array a.
func (a *Array) call(kernel any, args ...any) *Array {
	var shape []int
	for i, x := range args {
		b, isArray := x.(*Array)
		if !isArray {
			continue
		}
		shape = host.Broadcast(shape, b.shape()) // Check here, or the error would name an internal kernel.
		if b.wide != nil && b.wide.number != nil {
			args[i] = b.wide.number // A kernel gets a number without reading memory.
		}
	}
	return a.wide.run(kernel, args...)[0]
}

// combineWide applies an operation from own.Add to own.Max to two wide arrays of one type.
func combineWide(op own.Op, a, b *Array) *Array {
	return a.call(a.kernelFor(own.CombineUint32, own.CombineInt64, own.CombineUint64, own.CombineFloat64), op, a, b)
}

// withBitsAs returns the memory of the wide array a as another type of the same width.
func (a *Array) withBitsAs(t DType) *Array { return wideArray(t, a.wide.words, a.shape(), a.wide.run) }
