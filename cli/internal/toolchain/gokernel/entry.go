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
	targets, places, counter := t.row(f.Signature())
	var arguments []operand
	for i, v := range parameters {
		switch {
		case is[*types.Pointer](v.Type()):
			arguments, targets = append(arguments, scalar(v.Type(), targets[0].address.pointer())), targets[1:]
		case isList(v.Type()):
			arguments = append(arguments, t.list(v.Type(), item, sources[i], details[i], counter))
			counter += rowAlignment
		default:
			arguments = append(arguments, t.parameter(v, item, sources[i], details[i]))
		}
	}
	for i, result := range t.inline(&closure{declared: f}, arguments, places) {
		if result.address == nil {
			t.assign(places[i], result)
		}
	}
}

// parameter returns an item's value of a parameter.
func (t *translator) parameter(v *types.Var, item, source, detail term) operand {
	typ := v.Type()
	if accumulatorOf(typ) >= 0 || arrayTypeName(typ) == "FloatSums" { // That wraps a Sums.
		return operand{typ: typ, terms: []term{source, wrap(detail)}}
	}
	input := inputAt(source)
	if slice, ok := typ.Underlying().(*types.Slice); ok && isPlain(slice.Elem()) || isString(typ) {
		length := t.atom(wrap(detail))
		return span{pointer: input, length: length, capacity: length}.as(typ)
	}
	if !isPlain(typ) {
		t.refuseParameter(v)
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

func inputAt(source term) term {
	input := apply(subtract, source, word(custom.InputsAddress))
	input.region = region{window: inInputs, isReadOnly: true}
	return input
}

func (t *translator) refuseParameter(v *types.Var) {
	t.refuse("the parameter %s has the type %s; a kernel takes numbers, structs and arrays of numbers, pointers to "+
		"those, slices of those, strings, accumulators and lists", v.Name(), typeName(v.Type()))
}

// position returns the index of the item's element in a broadcast argument. The detail packs a divisor and a modulus,
// and the index is item / divisor % modulus. A detail of 0 stands for the item's number, and one of 1 for zero.
func (t *translator) position(item, detail term) term {
	divisor, modulus := wrap(apply(shiftRightU, detail, constant(i64, 32))), wrap(detail)
	position := t.newLocal(i32)
	t.set(position, item)
	t.ifElse(apply(notEqual, detail, constant(i64, 0)), func() {
		t.ifElse(apply(equal, detail, constant(i64, 1)), func() { t.set(position, word(0)) }, func() {
			t.set(position, apply(remainderU, apply(divideU, item, divisor), modulus))
		})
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

// row lays out the item's row. It returns the memory of the pointers' targets and of the results, and the offset of the
// lists' counters.
func (t *translator) row(signature *types.Signature) (targets, results []operand, counters uint32) {
	place := func(typ types.Type) operand {
		if !isPlain(typ) || sizeOf(typ) == 0 {
			t.refuse("a result has the type %s, which no array holds; return numbers, or arrays or structs of numbers",
				typeName(typ))
		}
		if sizeOf(typ) > maxRow-counters {
			t.refuse("the results of an item have at most %d MiB; use more items with smaller results", maxRow>>20)
		}
		a := &address{base: word(0), offset: counters, region: region{window: inRow}}
		counters += alignUp(sizeOf(typ), rowAlignment)
		return operand{typ: typ, address: a}
	}
	for v := range signature.Params().Variables() {
		if pointer, ok := v.Type().Underlying().(*types.Pointer); ok && isPlain(pointer.Elem()) {
			targets = append(targets, place(pointer.Elem()))
		} else if ok {
			t.refuseParameter(v)
		}
	}
	for v := range signature.Results().Variables() {
		result := place(v.Type())
		result.isZero = true
		results = append(results, result)
	}
	return targets, results, counters
}
