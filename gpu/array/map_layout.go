package array

import (
	"reflect"
	"slices"

	"idlemesh/gpu/internal/runner/abort"
	"idlemesh/gpu/internal/runner/lazy"
)

// An elementLayout says how an array holds the values of a Go type whose numbers are all of one kind.
type elementLayout struct {
	number reflect.Type
	axes   []int // that one value takes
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

// encode returns the elements of an array as Go lays them out.
func (l elementLayout) encode(a *Array) *lazy.Tensor {
	t := dtypeOfGo(l.number)
	switch {
	case t.isInteger() && a.dtype.isWhole():
		return a.fitted(t).elements()
	case a.dtype.kind() > t.kind():
		abort.Errorf("the parameter takes %v, which would change an array of %v; convert that with AsType", l.number, a.dtype)
	}
	return a.as(t).elements()
}

// decode undoes encode. Each row of words starts with one Go value, and the result is an array with the given shape.
func (l elementLayout) decode(rows *lazy.Tensor, shape []int) *Array {
	t := dtypeOfGo(l.number)
	numbers := rows.Reinterpret(t.storage(), rows.Shape()[0], rows.Shape()[1]*wordSize/t.width())
	numbers = numbers.Range(1, 0, l.size()/t.width())
	return fromElements(t, numbers.Reshape(numbers.Len())).Reshape(shape...)
}
