package gokernel

import (
	"go/ast"
	"go/types"

	"idlemesh/gpu/device/custom"
)

// This file implements the calling convention of array.Map, which docs/reference/go-kernels.md describes. Each Go
// parameter becomes two arguments, an i32 source and an i64 detail.

// A source is usually the address of an argument's elements. These small values stand for arguments without memory.
const (
	sourceIsDetail   = 0
	sourceIsPosition = 1
)

const (
	maxParameters = 32
	maxRow        = 4 << 20
	rowAlignment  = 4
)

// entry emits the exported function.
func (t *translator) entry(decl *ast.FuncDecl) {
	t.at(decl.Pos())
	f := t.info().Defs[decl.Name].(*types.Func)
	parameters := parametersOf(f.Signature())
	if len(parameters) > maxParameters || f.Signature().Variadic() {
		t.refuse("a kernel has at most %d parameters, and is not variadic; use a struct or a slice", maxParameters)
	}
	item := t.newLocal(i32)
	t.newLocal(i32) // The row is always at the start of its window.
	var sources, details []term
	for range parameters {
		sources, details = append(sources, t.newLocal(i32)), append(details, t.newLocal(i64))
	}
	t.parameters = len(t.locals)
	var arguments []operand
	for i, v := range parameters {
		arguments = append(arguments, t.parameter(v, item, sources[i], details[i]))
	}
	places := t.row(f.Signature())
	for i, result := range t.inline(&closure{declared: f}, arguments, places) {
		if result.address == nil {
			t.assign(places[i], result)
		}
	}
}

// parameter returns an item's value of a parameter.
func (t *translator) parameter(v *types.Var, item, source, detail term) operand {
	typ := v.Type()
	if accumulatorOf(typ) >= 0 {
		return operand{typ: typ, terms: []term{source, wrap(detail)}}
	}
	input := apply(subtract, source, word(custom.InputsAddress))
	input.region = region{window: inInputs, isReadOnly: true}
	if slice, ok := typ.Underlying().(*types.Slice); ok && isPlain(slice.Elem()) || isString(typ) {
		length := t.atom(wrap(detail))
		return span{pointer: input, length: length, capacity: length}.as(typ)
	}
	if !isPlain(typ) {
		t.refuse("the parameter %s has the type %s; a kernel takes numbers, structs and arrays of numbers, slices of "+
			"those, strings, and array.Sums, Minima and Maxima", v.Name(), typeName(typ))
	}
	element := func(position term) operand { return span{pointer: input, element: typ}.at(position) }
	kind := kindOf(typ)
	if !has(kind, types.IsInteger|types.IsFloat|types.IsBoolean) {
		return t.pinAddress(element(t.position(item, detail)), fixed)
	}
	value := t.newLocal(valueTypeOf(kind))
	t.ifElse(apply(equal, source, word(sourceIsDetail)), func() { t.set(value, fromBits(value.kind, detail)) }, func() {
		position := t.position(item, detail)
		load := func() { t.set(value, t.read(element(position))[0]) }
		if has(kind, types.IsInteger) {
			t.ifElse(apply(equal, source, word(sourceIsPosition)), func() { t.set(value, resize(position, value.kind)) }, load)
		} else {
			load()
		}
	})
	return scalar(typ, value)
}

// position returns the index of the item's element in a broadcast argument. The detail packs a divisor and a modulus,
// and the index is item / divisor % modulus. A detail of zero means that the index is the item's number.
func (t *translator) position(item, detail term) term {
	divisor, modulus := wrap(apply(shiftRightU, detail, constant(i64, 32))), wrap(detail)
	position := t.newLocal(i32)
	t.set(position, item)
	t.ifElse(apply(notEqual, detail, constant(i64, 0)), func() {
		t.set(position, apply(remainderU, apply(divideU, item, divisor), modulus))
	}, nil)
	return position
}

func fromBits(kind valueType, bits term) term {
	switch kind {
	case f32:
		return cast(f32, opReinterpret+opcode(f32), wrap(bits))
	case f64:
		return cast(f64, opReinterpret+opcode(f64), bits)
	}
	return resize(bits, kind)
}

// row lays out the kernel's results in the item's row, and returns an operand for the memory of each.
func (t *translator) row(signature *types.Signature) (places []operand) {
	var offset uint32
	for v := range signature.Results().Variables() {
		if !isHomogeneous(v.Type()) {
			t.refuse("a result has the type %s, which no array holds; return numbers, or arrays or structs whose "+
				"numbers all have one type", typeName(v.Type()))
		}
		if sizeOf(v.Type()) > maxRow-offset {
			t.refuse("the results of an item have at most %d MiB; use more items with smaller results", maxRow>>20)
		}
		a := &address{base: word(0), offset: offset, region: region{window: inRow}}
		places = append(places, operand{typ: v.Type(), address: a, isZero: true})
		offset += alignUp(sizeOf(v.Type()), rowAlignment)
	}
	return places
}

// isHomogeneous reports whether a type consists of numbers of one kind.
func isHomogeneous(typ types.Type) bool {
	kinds := map[types.BasicKind]bool{}
	contains(typ, func(part types.Type) bool {
		kinds[kindOf(part)] = true
		return false
	})
	return isPlain(typ) && len(kinds) == 1 && sizeOf(typ) > 0
}
