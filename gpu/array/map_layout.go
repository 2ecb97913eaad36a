package array

import (
	"math"
	"reflect"
	"slices"

	"idlemesh/gpu/array/internal/lazy"
	"idlemesh/gpu/internal/runner/abort"
)

// An elementLayout says how an array holds the values of a Go type whose numbers are all of one kind.
type elementLayout struct {
	number reflect.Type
	axes   []int // that one value takes
}

func isInteger(t reflect.Type) bool { return t.Kind() >= reflect.Int && t.Kind() <= reflect.Uintptr }

func isSigned(t reflect.Type) bool { return t.Kind() >= reflect.Int && t.Kind() <= reflect.Int64 }

// integerRange returns the numbers that both an integer type and int32 hold.
func integerRange(t reflect.Type) interval {
	bits := min(t.Bits(), 32)
	if isSigned(t) {
		return interval{-1 << (bits - 1), 1<<(bits-1) - 1}
	}
	return interval{0, min(1<<bits-1, math.MaxInt32)}
}

// isPlain reports whether a type consists only of numbers and booleans.
func isPlain(t reflect.Type) bool {
	switch t.Kind() {
	case reflect.Array:
		return isPlain(t.Elem())
	case reflect.Struct:
		for field := range t.Fields() {
			if !isPlain(field.Type) {
				return false
			}
		}
		return true
	}
	return t.Kind() >= reflect.Bool && t.Kind() <= reflect.Complex128
}

// layoutOf gives an axis to each level of a Go array, and one to all numbers of a struct.
func layoutOf(t reflect.Type) (layout elementLayout, ok bool) {
	switch t.Kind() {
	case reflect.Array:
		layout, ok = layoutOf(t.Elem())
		return elementLayout{layout.number, slices.Concat([]int{t.Len()}, layout.axes)}, ok && t.Len() > 0
	case reflect.Struct:
		for field := range t.Fields() {
			part, ok := layoutOf(field.Type)
			if !ok || layout.number != nil && layout.number.Kind() != part.number.Kind() {
				return elementLayout{}, false
			}
			layout = elementLayout{part.number, []int{int(t.Size() / part.number.Size())}}
		}
		return layout, layout.number != nil
	case reflect.Complex128:
		return elementLayout{reflect.TypeFor[float64](), []int{2}}, true
	}
	return elementLayout{number: t}, isPlain(t)
}

// size returns the bytes of one value.
func (l elementLayout) size() int { return count(l.axes) * int(l.number.Size()) }

// dtype returns the type of the arrays that hold the numbers.
func (l elementLayout) dtype() DType {
	switch l.number.Kind() {
	case reflect.Bool:
		return Bool
	case reflect.Float32:
		return Float32
	case reflect.Float64:
		return Float64
	case reflect.Complex64:
		return Complex64
	case reflect.Uint32:
		return Uint32
	case reflect.Int, reflect.Int64:
		return Int64
	case reflect.Uint, reflect.Uint64, reflect.Uintptr:
		return Uint64
	}
	return Int32
}

// encode returns the elements of an array as Go lays them out.
func (l elementLayout) encode(a *Array) lazy.Words {
	t := l.dtype()
	isWhole := a.dtype.isWhole()
	isWidened := a.dtype == Float32 && (t == Float64 || t == Complex64)
	if a.dtype != t && !isWidened && (!isWhole || t == Bool) {
		abort.Errorf("the parameter takes %v, which would change an array of %v; convert that with AsType", l.number, a.dtype)
	}
	switch {
	case isInteger(l.number) && (a.wide == nil || t == Int32):
		return l.encodeIntegers(a.fitted(Int32, nil).Reshape(a.Size()))
	case t.isWide():
		return a.fitted(t, runKernel).wide.words
	case t == Bool:
		return packBytes(a.tensor())
	case t == Complex64:
		z := a.as(t)
		return z.parts[0].Bits().Interleave(z.parts[1].Bits())
	}
	return a.as(t).tensor().Bits()
}

// encodeIntegers returns the elements of an Int32 array as the bytes of the layout's integer type. It aborts if an
// element does not fit, and waits for the device to find out if the bounds leave that open.
func (l elementLayout) encodeIntegers(a *Array) lazy.Words {
	if fits := integerRange(l.number); !fits.contains(a.bounds) && a.Size() > 0 {
		actual := a.actualBounds()
		if !fits.contains(actual) {
			abort.Errorf("the elements range from %d to %d, which does not fit in %v", actual.low, actual.high, l.number)
		}
		a = a.within(actual)
	}
	switch l.number.Size() {
	case 1:
		return packBytes(a.tensor())
	case 2:
		high, low := splitAt(a.tensor().Reshape(a.Size(), 1), byteBase)
		return packBytes(lazy.Concat(1, low, high))
	case wordSize:
		return a.words()
	}
	return a.words().Interleave(a.Less(0).tensor().Scale(-1).ToWords())
}

// packBytes returns the lowest byte of each integer.
func packBytes(t *lazy.Tensor) lazy.Words {
	n := t.Len()
	words := ceilDiv(n, wordSize)
	padded := lazy.Concat(0, signed(t, byteBase).Reshape(n), graph().Full(0, words*wordSize-n))
	return padded.Reshape(words, wordSize).PackBytes()
}

// decode undoes encode. Each row of words holds one Go value, and the result is an array with the given shape.
func (l elementLayout) decode(rows lazy.Words, shape []int) *Array {
	t := l.dtype()
	switch {
	case t.isWide():
		return wideArray(t, rows, shape, runKernel)
	case t == Float32:
		return floats(rows.AsFloats()).Reshape(shape...)
	case t == Complex64:
		return floats(rows.AsFloats().Reshape(rows.Len())).fromPairs().Reshape(shape...)
	case l.number.Size() == wordSize:
		return wideArray(Uint32, rows, shape, runKernel).as(Int32).from(from32Bits)
	}
	size := int(l.number.Size())
	bytes := rows.Bytes().Reshape(rows.Shape()[0], rows.Shape()[1]*wordSize).Range(1, 0, l.size())
	bytes = bytes.Reshape(count(shape), size)
	numbers := bytes.Range(1, size-1, size) // The highest byte has the sign.
	if t == Bool {
		return booleans(numbers).Reshape(shape...)
	}
	if !isSigned(l.number) {
		numbers = unsigned(numbers, byteBase)
	}
	if size == 2 {
		numbers = numbers.Scale(byteBase).Add(unsigned(bytes.Range(1, 0, 1), byteBase))
	}
	return integers(numbers, integerRange(l.number)).Reshape(shape...)
}
