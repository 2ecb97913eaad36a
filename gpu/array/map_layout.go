package array

import (
	"reflect"
	"slices"

	"idlemesh/gpu/internal/runner/abort"
	"idlemesh/gpu/internal/runner/lazy"
)

// An elementLayout says how an array holds the values of a Go type that consists of numbers.
type elementLayout struct {
	dtype DType
	axes  []int // that one value takes
	// isMixed says that the numbers have several types, so that the array holds their bytes.
	isMixed bool
}

func isInteger(t reflect.Type) bool { return t.Kind() >= reflect.Int && t.Kind() <= reflect.Uintptr }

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

// layoutOf gives an axis to each level of a Go array, and one to all numbers of a struct. The type must be plain.
func layoutOf(t reflect.Type) elementLayout {
	switch t.Kind() {
	case reflect.Array:
		layout := layoutOf(t.Elem())
		layout.axes = slices.Concat([]int{t.Len()}, layout.axes)
		return layout
	case reflect.Struct:
		bytes := elementLayout{Uint8, []int{int(t.Size())}, true}
		layout := bytes
		for field := range t.Fields() {
			part := layoutOf(field.Type)
			if part.isMixed || field.Index[0] > 0 && part.dtype != layout.dtype {
				return bytes
			}
			layout = elementLayout{dtype: part.dtype, axes: []int{int(t.Size()) / part.numberSize()}}
		}
		return layout
	case reflect.Complex128:
		return elementLayout{dtype: Float64, axes: []int{2}}
	}
	return elementLayout{dtype: dtypeOfGo(t)}
}

func (l *elementLayout) numberSize() int { return l.dtype.parts() * l.dtype.width() }

// size returns the bytes of one value.
func (l *elementLayout) size() int { return count(l.axes) * l.numberSize() }

// outerShape returns the shape of an array without the axes of its values, which have a type.
func (l *elementLayout) outerShape(a *Array, t reflect.Type) []int {
	outer := a.rank() - len(l.axes)
	if outer < 0 || !slices.Equal(a.shape()[outer:], l.axes) {
		abort.Errorf("%v needs an array whose shape ends with %v, not one of shape %v", t, l.axes, a.shape())
	}
	return a.shape()[:outer]
}

// encodeArray returns the elements of an array as Go lays them out.
func (l *elementLayout) encodeArray(a *Array) *lazy.Tensor {
	switch t := l.dtype; {
	case l.isMixed && a.dtype != t:
		abort.Errorf("a struct whose numbers have several types needs its bytes, as from Map or FromStructs, not %v", a.dtype)
	case t.isInteger() && a.dtype.isWhole():
		return a.fitted(t).elements()
	case a.dtype.kind() > t.kind():
		abort.Errorf("the parameter takes %v, which would change an array of %v; convert that with AsType", t, a.dtype)
	}
	return a.as(l.dtype).elements()
}

// decode undoes encodeArray. Each row starts with one Go value, and the result is an array with the given shape.
func (l *elementLayout) decode(rows *lazy.Tensor, shape []int) *Array {
	t := l.dtype
	numbers := rows.Reinterpret(t.storage(), rows.Shape()[0], rows.Shape()[1]*rows.DType().ElementSize()/t.width())
	numbers = numbers.Range(1, 0, l.size()/t.width())
	return fromElements(t, numbers.Reshape(numbers.Len())).Reshape(shape...)
}
