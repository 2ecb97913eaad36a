package array

import (
	"reflect"
	"slices"
	"unsafe"

	"idlemesh/gpu/internal/runner/abort"
	"idlemesh/gpu/internal/runner/lazy"
	"idlemesh/gpu/kernel"
)

// A List collects the rows that the items of a kernel append, in the order of the calls of Map, then of the items, and
// then of their calls of Append. A row is a number, or an array or a struct of numbers.
//
// A kernel with a list runs twice, first to count the rows, and Map waits for that. Like a slice, a copy of a List
// refers to the same rows. It is not safe for concurrent use outside a kernel.
type List[T any] struct {
	rows *listRows
	// appendRow is set in the lists that items get outside the sandbox.
	appendRow func([]byte)
}

type listRows struct {
	mutable
	parts []*lazy.Tensor // each holds the bytes of some rows
}

// anyList is a List of any type.
type anyList interface {
	elementType() reflect.Type
	state() *listRows
	appendingTo(func([]byte)) anyList
}

// NewList returns a list without rows.
func NewList[T any]() List[T] { return List[T]{rows: &listRows{since: now()}} }

// Append adds a row.
func (l List[T]) Append(row T) {
	data := unsafe.Slice((*byte)(unsafe.Pointer(&row)), unsafe.Sizeof(row))
	if l.appendRow != nil {
		l.appendRow(data)
		return
	}
	err := abort.Catch(func() {
		beforeChange(l.rows.since)
		l.rows.parts = append(l.rows.parts, uploadBytes(data).Reshape(1, len(data)))
	})
	if err != nil {
		l.rows.fail(failedForGood(err).err)
	}
}

// Array returns the rows along the first axis, as Map returns results of their type, or the error of a Map that should
// have appended some. A kernel cannot call it.
func (l List[T]) Array() *Array {
	return try(func() *Array {
		typ := plainType[T]()
		if l.rows == nil {
			abort.Errorf("the list has not been created; use NewList")
		}
		abort.On(l.rows.err)
		all := lazy.Concat(0, append(slices.Clone(l.rows.parts), graph().Zeros(kernel.U8, 0, int(typ.Size())))...)
		layout := layoutOf(typ)
		return layout.decode(all, slices.Concat(all.Shape()[:1], layout.axes))
	})
}

func (List[T]) elementType() reflect.Type            { return reflect.TypeFor[T]() }
func (l List[T]) state() *listRows                   { return l.rows }
func (List[T]) appendingTo(add func([]byte)) anyList { return List[T]{appendRow: add} }
