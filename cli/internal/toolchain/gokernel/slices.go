package gokernel

import (
	"go/ast"
	"go/types"
	"math"
	"slices"
)

// A span is the elements of a slice, a string or an array in memory.
type span struct {
	pointer, length, capacity term
	element                   types.Type
}

// spanOf returns the pointer, length, capacity and element type of an array, a pointer to one, a slice or a string.
func (t *translator) spanOf(o operand) span {
	o = t.pointee(o)
	if array, ok := o.typ.Underlying().(*types.Array); ok {
		length := word(uint32(array.Len()))
		return span{t.inMemory(o).pointer(), length, length, array.Elem()}
	}
	terms := t.read(o)
	if slice, ok := o.typ.Underlying().(*types.Slice); ok {
		return span{terms[0], terms[1], terms[2], slice.Elem()}
	}
	return span{terms[0], terms[1], terms[1], types.Typ[types.Uint8]}
}

// as returns a slice or a string.
func (s span) as(typ types.Type) operand {
	if isString(typ) {
		return operand{typ: typ, terms: []term{s.pointer, s.length}}
	}
	return operand{typ: typ, terms: []term{s.pointer, s.length, s.capacity}}
}

// at returns an element, whose index has been checked.
func (s span) at(index term) operand {
	return operand{typ: s.element, address: addressAt(s.pointer).element(index, sizeOf(s.element))}
}

// index emits the bounds check of container[index], and returns the element.
func (t *translator) index(container, index operand) operand {
	const reason = "index out of range"
	container = t.pointee(container)
	if array, ok := container.typ.Underlying().(*types.Array); ok {
		i := t.checkIndex(index, atLeastU, word(uint32(array.Len())), reason)
		if n, isConstant := i.bits(); isConstant && n >= uint64(array.Len()) && array.Len() > 0 {
			i = word(0) // The check always fails, as in a guarded branch of an unrolled loop.
		}
		return t.element(container, i)
	}
	s := t.spanOf(container)
	return s.at(t.checkIndex(index, atLeastU, s.length, reason))
}

// checkIndex emits a bounds check, and returns the index as an i32. The item faults if the index is negative or if
// exceeds(index, length) holds. The check is left out if it provably passes, or has already been made on this path.
func (t *translator) checkIndex(index operand, exceeds operation, length term, reason string) term {
	i := t.read(index)[0]
	n, isConstant := length.bits()
	if isConstant && i.isBelow(n) || i.below != 0 && i.below == length.local() {
		return wrap(i)
	}
	if i.isBelow(math.MaxInt32) {
		i = wrap(i)
	}
	i = t.atom(i)
	isRepeatable := i.mutability == fixed && length.mutability == fixed && len(length.code) == 1
	this := check{i.code[0], length.code[0], exceeds}
	isThis := func(passed []check) bool { return slices.Contains(passed, this) }
	if !isRepeatable || !slices.ContainsFunc(t.passed, isThis) {
		t.faultIf(apply(exceeds, i, resize(length, i.kind)), reason)
	}
	if isRepeatable {
		t.passed[len(t.passed)-1] = append(t.passed[len(t.passed)-1], this)
	}
	return wrap(i)
}

// A check identifies a bounds check of an immutable index against an immutable length, so that it is emitted only once.
type check struct {
	index, length instruction
	exceeds       operation
}

// slice translates a slice expression such as s[low:high:max], with its bounds checks.
func (t *translator) slice(e *ast.SliceExpr) operand {
	s := t.spanOf(t.evaluate(e.X))
	bound := func(index ast.Expr, absent, most term) term {
		if index == nil {
			return absent
		}
		return t.atom(t.checkIndex(t.evaluate(index), greaterU, most, "slice bounds out of range"))
	}
	capacity := bound(e.Max, s.capacity, s.capacity)
	high := bound(e.High, s.length, capacity)
	low := bound(e.Low, word(0), high)
	pointer := apply(add, s.pointer, apply(multiply, low, word(sizeOf(s.element))))
	pointer.region = s.pointer.region
	return span{pointer, apply(subtract, high, low), apply(subtract, capacity, low), s.element}.as(t.typeOf(e))
}

// lengthAsInt converts a length to Go's int.
func lengthAsInt(length term) operand {
	if length.limit == 0 {
		length.limit = math.MaxInt32
	}
	return scalar(types.Typ[types.Int], extend(length, false))
}

// sliceToArray converts a slice to an array, or to a pointer to one.
func (t *translator) sliceToArray(slice operand, typ types.Type) operand {
	array := typ
	if pointer, ok := typ.Underlying().(*types.Pointer); ok {
		array = pointer.Elem()
	}
	s, length := t.spanOf(slice), array.Underlying().(*types.Array).Len()
	t.faultIf(apply(greaterU, word(uint32(length)), s.length), "the slice is shorter than the array")
	if is[*types.Pointer](typ) {
		return scalar(typ, s.pointer)
	}
	return operand{typ: typ, address: addressAt(s.pointer)}
}
