package array

import (
	"reflect"
	"slices"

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

// FromSliceExact is like FromSlice, except that the array keeps the elements' wide type.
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

// uploadWide is like upload for a function that returns the memory of the elements.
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
		shape = host.Broadcast(shape, b.shape()) // The runner would report a mismatch with the kernel's name.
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

// bits returns the wide array a as unsigned integers, for a kernel that only moves elements.
func (a *Array) bits() *Array {
	if a.dtype == Uint32 {
		return a
	}
	return a.withBitsAs(Uint64)
}

// selectWide is Where for two wide arrays of one type.
func selectWide(mask, yes, no *Array) *Array {
	kernel := yes.kernelFor(own.Select32, own.Select64, own.Select64, own.Select64)
	return yes.call(kernel, mask.as(Float32), yes.bits(), no.bits()).withBitsAs(yes.dtype)
}

// gather returns the elements at some row-major positions of the wide array a, which another one may continue.
func (a *Array) gather(positions any, continuation *Array) *Array {
	if continuation == nil {
		continuation = wideArray(a.dtype, graph().Empty(0).AsWords(), []int{0}, a.wide.run)
	}
	kernel := a.kernelFor(own.Gather32, own.Gather64, own.Gather64, own.Gather64)
	return a.wide.run(kernel, positions, a.bits(), continuation.bits())[0].withBitsAs(a.dtype)
}

// rearrange is each for a wide array. Its memory can have no views, so f moves the positions of the elements instead.
func (a *Array) rearrange(f func(*lazy.Tensor) *lazy.Tensor) *Array {
	positions := Arange(a.Size()).Reshape(a.shape()...)
	moved := positions.each(f)
	if moved.tensor() == positions.tensor() {
		return a
	}
	return a.gather(moved, nil)
}

// mergeWide is merge for wide arrays of one type.
func mergeWide(f func(parts []*lazy.Tensor) *lazy.Tensor, arrays []*Array) *Array {
	var positions []*Array
	start := 0
	for _, a := range arrays {
		count([]int{start + a.Size()})
		positions = append(positions, Arange(a.Size()).Add(start).Reshape(a.shape()...))
		start += a.Size()
	}
	first, second := joinHalves(arrays)
	return first.gather(merge(f, positions...), second)
}

// joinHalves returns at most two arrays that have all elements of some wide arrays in order.
func joinHalves(arrays []*Array) (first, second *Array) {
	if len(arrays) == 1 {
		return arrays[0], nil
	}
	var halves []*Array
	for half := range slices.Chunk(arrays, ceilDiv(len(arrays), 2)) {
		joined, rest := joinHalves(half)
		if rest != nil {
			joined = joined.gather(Iota(joined.Size()+rest.Size()), rest)
		}
		halves = append(halves, joined)
	}
	return halves[0], halves[1]
}

// fold combines each block of own.BlockLen terms along an axis of the wide array a. A running fold instead keeps the
// result after each term, and takes an axis no longer than a block.
func (a *Array) fold(op own.Op, axis int, isRunning bool) *Array {
	shape := a.shape()
	n, inner := shape[axis], count(shape[axis+1:])
	if !isRunning {
		shape = replaced(shape, axis, ceilDiv(n, own.BlockLen))
	}
	kernel := a.kernelFor(own.FoldUint32, own.FoldInt64, own.FoldUint64, own.FoldFloat64)
	return a.wide.run(kernel, Iota(shape...), a, op, n, inner, isRunning)[0]
}

// matMulWide multiplies the matrices in the last two axes of two wide arrays of one type.
func matMulWide(a, b *Array) *Array {
	rows, depth, columns := a.Dim(-2), a.Dim(-1), b.Dim(-1)
	switch {
	case rows == 1 || columns == 1: // A kernel would have too few items, and these products take little memory.
		return a.ExpandDims(-1).Mul(b.ExpandDims(-3)).Sum(-2).as(a.dtype)
	case depth > own.DotLen:
		half := depth / 2
		first := matMulWide(a.Slice(-1, 0, half), b.Slice(-2, 0, half))
		return first.Add(matMulWide(a.Slice(-1, half, End), b.Slice(-2, half, End)))
	}
	batch := host.Broadcast(a.shape()[:a.rank()-2], b.shape()[:b.rank()-2])
	shape := func(rows, columns int) []int { return slices.Concat(batch, []int{rows, columns}) }
	left, right := a.BroadcastTo(shape(rows, depth)...), b.BroadcastTo(shape(depth, columns)...)
	kernel := a.kernelFor(own.DotUint32, own.DotInt64, own.DotUint64, own.DotFloat64)
	return a.wide.run(kernel, Iota(shape(rows, columns)...), left, right, rows, depth, columns)[0]
}
