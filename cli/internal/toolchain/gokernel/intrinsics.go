package gokernel

import (
	"strings"
)

// intrinsic translates a call of a library function that maps directly to Wasm instructions or to a host import. It
// reports false for any other function.
func (t *translator) intrinsic(f *closure, arguments []operand) (results []operand, ok bool) {
	if f.declared == nil || len(arguments) == 0 {
		return nil, false
	}
	name, signature := f.declared.Name(), f.declared.Signature()
	var x term
	switch {
	case signature.Recv() != nil && accumulatorOf(signature.Recv().Type()) >= 0:
		return t.accumulate(name, arguments), true
	case signature.Recv() != nil && isList(signature.Recv().Type()):
		t.appendRow(name, arguments)
		return nil, true
	case f.declared.FullName() == "math.Pow" && t.isInside("math", "pow"):
		return []operand{t.callPrelude("powerOfNegativeZero", arguments...)}, true
	case f.declared.Pkg().Path() == "math":
		x, ok = t.mathIntrinsic(name, arguments)
	case f.declared.Pkg().Path() == "math/bits":
		x, ok = t.bitsIntrinsic(name, arguments)
	}
	if !ok {
		return nil, false
	}
	return []operand{scalar(signature.Results().At(0).Type(), x)}, true
}

// isInside reports whether the innermost call that is being inlined is of the given function.
func (t *translator) isInside(path, function string) bool {
	decl := t.source(path).functions[function]
	return decl != nil && t.frame.body == decl.Body
}

// mathIntrinsic translates the functions of package math that are single Wasm instructions.
func (t *translator) mathIntrinsic(name string, arguments []operand) (result term, ok bool) {
	reinterpreted := map[string]valueType{
		"Float32bits": i32, "Float64bits": i64, "Float32frombits": f32, "Float64frombits": f64,
	}
	if kind, ok := reinterpreted[name]; ok {
		return cast(kind, opReinterpret+opcode(kind), t.read(arguments[0])[0]), true
	}
	o, ok := map[string]operation{
		"Sqrt": squareRoot, "Abs": absolute, "Floor": floor, "Ceil": ceiling, "Trunc": truncate,
		"RoundToEven": nearest, "Copysign": copySign,
	}[name]
	if !ok {
		return term{}, false
	}
	var wide, narrow []term
	for _, argument := range arguments {
		x := t.read(argument)[0]
		wide = append(wide, x)
		if x.isExact {
			narrow = append(narrow, *x.narrow)
		}
	}
	result = apply(o, wide...)
	// If all arguments are widened float32 values, the float32 instruction gives the same result after rounding. A GPU
	// runs that instruction much faster, so it is kept as the narrow form.
	if len(narrow) == len(wide) {
		result.narrow, result.isExact = new(apply(o, narrow...)), o != squareRoot
	}
	return result, true
}

// bitsIntrinsic translates functions of math/bits for 32 and 64 bits. The other widths are cheap to inline from source.
func (t *translator) bitsIntrinsic(name string, arguments []operand) (result term, ok bool) {
	if bitsOf(kindOf(arguments[0].typ)) < 32 {
		return term{}, false
	}
	x := t.read(arguments[0])[0]
	width := uint64(32) << x.kind
	switch strings.TrimRight(name, "2346") {
	case "RotateLeft":
		return apply(rotateLeft, x, resize(t.read(arguments[1])[0], x.kind)), true
	case "LeadingZeros":
		result = apply(leadingZeros, x)
	case "TrailingZeros":
		result = apply(trailingZeros, x)
	case "OnesCount":
		result = apply(onesCount, x)
	case "Len":
		result = apply(subtract, constant(x.kind, width), apply(leadingZeros, x))
	default:
		return term{}, false
	}
	result.limit = width + 1
	return extend(result, false), true
}

// accumulate translates a method of array.Sums, Minima or Maxima.
func (t *translator) accumulate(method string, arguments []operand) []operand {
	cells := t.read(arguments[0])
	first, length := cells[0], cells[1]
	if method == "Len" {
		return []operand{lengthAsInt(length)}
	}
	if len(arguments) != 3 {
		t.refuse("a kernel cannot read an accumulator, because its items have no order; call %s after Map", method)
	}
	cell := apply(add, first, t.checkIndex(arguments[1], atLeastU, length, "index out of range"))
	t.emit(instruction{op: opCall, immediate: uint64(accumulatorOf(arguments[0].typ))}, cell, t.read(arguments[2])[0])
	return nil
}
