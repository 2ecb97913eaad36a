package array

import (
	"reflect"
	"slices"

	"idlemesh/gpu/internal/runner/abort"
)

// plainType returns T, which must consist of numbers.
func plainType[T any]() reflect.Type {
	typ := reflect.TypeFor[T]()
	if !isPlain(typ) || typ.Size() == 0 {
		abort.Errorf("no array holds %v; use a struct or an array of numbers", typ)
	}
	return typ
}

// FromStructs returns the array that [Map] would give for these results. If the numbers of a struct all have one type,
// they are its last axis. Otherwise the array is Uint8, and its last axis holds the struct's bytes.
func FromStructs[T any](structs []T) *Array {
	return try(func() *Array {
		typ := plainType[T]()
		layout, rows := layoutOf(typ), uploadBytes(reinterpret[byte](structs)).Reshape(len(structs), int(typ.Size()))
		return layout.decode(rows, slices.Concat([]int{len(structs)}, layout.axes))
	})
}

// Structs undoes [FromStructs], and returns the structs in row-major order.
func (a *Array) Structs[T any]() (structs []T, err error) {
	err = catch(func() {
		typ := plainType[T]()
		layout := layoutOf(typ)
		structs = make([]T, count(layout.outerShape(a, typ)))
		layout.encodeArray(a).Read(0, reinterpret[byte](structs))
	})
	return structs, err
}

// Field returns one field of an array of structs of type T, such as a result of [Map].
func (a *Array) Field[T any](name string) *Array {
	return a.then(func() *Array {
		typ := plainType[T]()
		var field reflect.StructField
		if typ.Kind() == reflect.Struct {
			field, _ = typ.FieldByName(name)
		}
		if len(field.Index) != 1 || field.Type.Size() == 0 {
			abort.Errorf("%v has no field %q of its own", typ, name)
		}
		whole, part := layoutOf(typ), layoutOf(field.Type)
		shape, unit := whole.outerShape(a, typ), part.dtype.width()
		rows := whole.encodeArray(a).Reinterpret(part.dtype.storage(), count(shape), int(typ.Size())/unit)
		return part.decode(rows.Range(1, int(field.Offset)/unit, (int(field.Offset)+part.size())/unit),
			slices.Concat(shape, part.axes))
	})
}
