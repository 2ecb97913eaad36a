package gokernel

import (
	"go/ast"
	goconstant "go/constant"
	"go/types"
)

// builtin translates a call of one of Go's built-in functions, and refuses those that a kernel cannot have.
func (t *translator) builtin(name string, e *ast.CallExpr) []operand {
	switch name {
	case "panic":
		t.fault(t.panicReason(e.Args[0]))
		return nil
	case "append":
		t.refuse("a kernel cannot append, because it has no heap; fill an array, and count its elements")
	case "len", "cap", "real", "imag", "complex": // The calls in their arguments have been hoisted with the caller's.
	case "min", "max", "copy", "clear", "make", "new":
		t.hoist(e.Args...)
	default:
		t.refuse("a kernel cannot call %s; to print or to recover, run it with go test", name)
	}
	switch name {
	case "make":
		return []operand{t.makeSlice(e)}
	case "new":
		typ := t.typeOf(e).Underlying().(*types.Pointer).Elem()
		if t.info().Types[e.Args[0]].IsType() {
			return []operand{t.pointerToNew(e.Pos(), t.zero(typ))}
		}
		return []operand{t.pointerToNew(e.Pos(), t.evaluateAs(e.Args[0], typ))}
	case "clear":
		s := t.spanOf(t.evaluate(e.Args[0]))
		t.forBytes(s.length, s.element, func(size term) { t.clearBytes(*addressAt(s.pointer), size) })
		return nil
	}
	return []operand{t.builtinOfValues(name, t.values(e.Args), t.typeOf(e))}
}

// builtinOfValues translates real, imag, complex, len, cap, copy, min or max, whose arguments have been evaluated.
func (t *translator) builtinOfValues(name string, arguments []operand, typ types.Type) operand {
	x := arguments[0]
	switch name {
	case "real":
		return scalar(typ, t.read(x)[0])
	case "imag":
		return scalar(typ, t.read(x)[1])
	case "complex":
		return operand{typ: typ, terms: append(t.read(x), t.read(arguments[1])...)}
	case "len", "cap":
		if array := arrayOf(x.typ); array != nil {
			return lengthAsInt(word(uint32(array.Len())))
		}
		if name == "cap" {
			return lengthAsInt(t.spanOf(x).capacity)
		}
		return lengthAsInt(t.spanOf(x).length)
	case "copy":
		to, from := t.spanOf(x), t.spanOf(arguments[1])
		n := t.pin(t.extreme(true, types.Int32, to.length, from.length), fixed)
		t.forBytes(n, to.element, func(size term) { t.copyBytes(*addressAt(to.pointer), *addressAt(from.pointer), size) })
		return lengthAsInt(n)
	}
	if isString(typ) {
		t.refuse("a kernel has no %s of strings; compare them with <", name)
	}
	result := t.read(x)[0]
	for _, y := range arguments[1:] {
		result = t.extreme(name == "min", kindOf(typ), result, t.read(y)[0])
	}
	return scalar(typ, result)
}

// arrayOf returns the array that a type is or points to, or nil.
func arrayOf(typ types.Type) *types.Array {
	if pointer, ok := typ.Underlying().(*types.Pointer); ok {
		typ = pointer.Elem()
	}
	array, _ := typ.Underlying().(*types.Array)
	return array
}

// forBytes calls do to emit an operation on n elements, and passes it their size in bytes. The emitted code skips the
// operation if n is zero, because the pointer of an empty slice may be invalid.
func (t *translator) forBytes(n term, element types.Type, do func(size term)) {
	size := t.atom(apply(multiply, n, word(sizeOf(element))))
	t.ifElse(size, func() { do(size) }, nil)
}

// extreme returns a minimum or a maximum. Go and Wasm agree about NaN and the signs of zeros.
func (t *translator) extreme(isMinimum bool, kind types.BasicKind, x, y term) term {
	switch {
	case x.kind >= f32 && isMinimum:
		return apply(minimum, x, y)
	case x.kind >= f32:
		return apply(maximum, x, y)
	}
	x, y = t.atom(x), t.atom(y)
	if isMinimum {
		return choose(apply(bySign(kind, less, lessU), x, y), x, y)
	}
	return choose(apply(bySign(kind, greater, greaterU), x, y), x, y)
}

// makeSlice allocates a slice of constant capacity on the stack.
func (t *translator) makeSlice(e *ast.CallExpr) operand {
	typ := t.typeOf(e)
	t.countLeaves(typ) // This refuses a map or a channel.
	arguments := t.values(e.Args[1:])
	capacity, ok := t.read(arguments[len(arguments)-1])[0].bits()
	if !ok || capacity >= 1<<31 {
		t.refuse("a kernel has no heap, so make needs a constant capacity, as in make([]int, n, 256)")
	}
	array := types.NewArray(typ.Underlying().(*types.Slice).Elem(), int64(capacity))
	s := t.spanOf(t.pointerToNew(e.Pos(), t.zero(array)))
	s.length = t.checkIndex(arguments[0], greaterU, s.capacity, "makeslice: len out of range")
	return s.as(typ)
}

// panicReason returns the message for a call of panic with the argument e. A panic ends the item, so an argument that
// is not a constant text is never evaluated.
func (t *translator) panicReason(e ast.Expr) string {
	const longest = 200
	value := t.info().Types[e].Value
	if value == nil || value.Kind() != goconstant.String {
		return "panic"
	}
	text := []rune(goconstant.StringVal(value))
	return "panic: " + string(text[:min(len(text), longest)])
}
