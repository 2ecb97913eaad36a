package gokernel

import (
	"go/token"
	"go/types"
	"math"
	"math/bits"
)

// normalize wraps the result of an operation on an integer of 8 or 16 bits.
func normalize(kind types.BasicKind, x term) term {
	if !has(kind, types.IsInteger) || bitsOf(kind) >= 32 || x.isBelow(1<<(bitsOf(kind)-1)) {
		return x
	}
	switch kind {
	case types.Int8:
		return cast(i32, opExtend8, x)
	case types.Int16:
		return cast(i32, opExtend16, x)
	}
	return apply(and, x, word(1<<bitsOf(kind)-1))
}

// bySign returns the signed or the unsigned variant of an operation, whichever suits the kind of number.
func bySign(kind types.BasicKind, signed, unsigned operation) operation {
	if has(kind, types.IsUnsigned) {
		return unsigned
	}
	return signed
}

// binary applies an operator other than && and ||.
func (t *translator) binary(op token.Token, left, right operand) operand {
	kind := kindOf(left.typ)
	switch {
	case op == token.EQL:
		return scalar(types.Typ[types.Bool], t.areEqual(left, right))
	case op == token.NEQ:
		return scalar(types.Typ[types.Bool], not(t.areEqual(left, right)))
	case op == token.SHL, op == token.SHR:
		return scalar(left.typ, t.shift(op, left, right))
	case kind == types.String && op == token.ADD:
		t.refuse("a kernel cannot join strings, because it has no heap; copy the bytes to an array")
	case kind == types.String:
		return t.binary(op, t.callPrelude("compare", left, right), t.zero(types.Typ[types.Int32]))
	case has(kind, types.IsComplex):
		return t.complexBinary(op, left, right)
	}
	x, y := t.read(left)[0], t.read(right)[0]
	if has(kind, types.IsInteger) && (op == token.QUO || op == token.REM) {
		return scalar(left.typ, t.divideIntegers(op, kind, x, y))
	}
	if op == token.AND_NOT {
		op, y = token.AND, apply(xor, y, constant(y.kind, math.MaxUint64))
	}
	o := map[token.Token]operation{
		token.ADD: add, token.SUB: subtract, token.MUL: multiply, token.QUO: divide,
		token.AND: and, token.OR: or, token.XOR: xor,
		token.LSS: bySign(kind, less, lessU), token.LEQ: bySign(kind, lessOrEqual, lessOrEqualU),
		token.GTR: bySign(kind, greater, greaterU), token.GEQ: bySign(kind, greaterOrEqual, atLeastU),
	}[op]
	if o.isComparison() {
		return scalar(types.Typ[types.Bool], apply(o, x, y))
	}
	if o == and || o == or || o == xor {
		return scalar(left.typ, apply(o, x, y))
	}
	return scalar(left.typ, normalize(kind, apply(o, x, y)))
}

// divideIntegers emits Go's / or % for integers, including the fault for a zero divisor.
func (t *translator) divideIntegers(op token.Token, kind types.BasicKind, x, y term) term {
	y = t.atom(y)
	divisor, isConstant := y.bits()
	if !isConstant || divisor == 0 {
		t.faultIf(apply(isZero, y), "integer divide by zero")
	}
	if _, isFolded := fold(divide, x, y); !isFolded && bits.OnesCount64(divisor) == 1 && y.isBelow(math.MaxInt32) {
		return t.divideByPowerOfTwo(op, kind, x, divisor)
	}
	if op == token.REM {
		return apply(bySign(kind, remainder, remainderU), x, y)
	}
	mayOverflow := !has(kind, types.IsUnsigned) && bitsOf(kind) >= 32 && !y.isBelow(math.MaxInt32)
	if !mayOverflow || isConstant && !y.isConstant(math.MaxUint64) {
		return normalize(kind, apply(bySign(kind, divide, divideU), x, y))
	}
	// Dividing the smallest integer by -1 wraps in Go but traps in Wasm, so a divisor of -1 negates instead.
	x = t.atom(x)
	quotient := t.newLocal(x.kind)
	t.ifElse(apply(equal, y, constant(y.kind, math.MaxUint64)),
		func() { t.set(quotient, apply(subtract, constant(x.kind, 0), x)) },
		func() { t.set(quotient, apply(divide, x, y)) })
	return quotient
}

// divideByPowerOfTwo emits / or % as shifts and masks, because a division instruction costs up to 64 units of fuel.
func (t *translator) divideByPowerOfTwo(op token.Token, kind types.BasicKind, x term, divisor uint64) term {
	count, mask := constant(x.kind, uint64(bits.TrailingZeros64(divisor))), constant(x.kind, divisor-1)
	if has(kind, types.IsUnsigned) || x.isBelow(math.MaxInt32) {
		if op == token.REM {
			return apply(and, x, mask)
		}
		quotient := apply(shiftRightU, x, count)
		quotient.limit = x.limit
		return quotient
	}
	// The bias makes a negative number round towards zero.
	x = t.atom(x)
	bias := t.atom(apply(and, apply(shiftRight, x, constant(x.kind, 32<<x.kind-1)), mask))
	if op == token.REM {
		return apply(subtract, apply(and, apply(add, x, bias), mask), bias)
	}
	return apply(shiftRight, apply(add, x, bias), count)
}

// shift emits << or >>. A count of at least the width shifts all bits out, as in Go, whereas Wasm's instruction would
// take the count modulo the width.
func (t *translator) shift(op token.Token, left, right operand) term {
	kind := kindOf(left.typ)
	x, count := t.read(left)[0], t.read(right)[0]
	width := uint64(32) << x.kind
	o := shiftLeft
	if op == token.SHR {
		o = bySign(kind, shiftRight, shiftRightU)
	}
	var result term
	if count.isBelow(width) {
		result = apply(o, x, resize(count, x.kind))
	} else {
		count = t.atom(count)
		if !has(kindOf(right.typ), types.IsUnsigned) {
			t.faultIf(apply(less, count, constant(count.kind, 0)), "negative shift amount")
		}
		fits := apply(lessU, count, constant(count.kind, width))
		result = choose(fits, apply(o, x, resize(count, x.kind)), constant(x.kind, 0))
		if o == shiftRight {
			result = apply(o, x, choose(fits, resize(count, x.kind), constant(x.kind, width-1)))
		}
	}
	if o == shiftLeft {
		return normalize(kind, result)
	}
	if n, ok := count.bits(); ok && o == shiftRightU && n > 0 && n < bitsOf(kind) {
		result.limit = 1 << (bitsOf(kind) - n)
	}
	return result
}

// complexBinary multiplies and divides in complex128, as the Go compiler does.
func (t *translator) complexBinary(op token.Token, left, right operand) operand {
	if op == token.ADD || op == token.SUB {
		o := map[token.Token]operation{token.ADD: add, token.SUB: subtract}[op]
		x, y := t.read(left), t.read(right)
		return operand{typ: left.typ, terms: []term{apply(o, x[0], y[0]), apply(o, x[1], y[1])}}
	}
	wide := types.Typ[types.Complex128]
	x, y := t.snapshot(t.convert(left, wide), shared), t.snapshot(t.convert(right, wide), shared)
	if op == token.QUO {
		return t.convert(t.callPrelude("divide", x, y), left.typ)
	}
	product := func(i, j int) term { return apply(multiply, x.terms[i], y.terms[j]) }
	parts := []term{apply(subtract, product(0, 0), product(1, 1)), apply(add, product(0, 1), product(1, 0))}
	return t.convert(operand{typ: wide, terms: parts}, left.typ)
}

// areEqual returns the term for left == right, which compares structs and arrays leaf by leaf.
func (t *translator) areEqual(left, right operand) term {
	if kindOf(left.typ) == types.UntypedNil {
		left, right = right, left
	}
	if kindOf(right.typ) == types.UntypedNil {
		return t.isNil(left)
	}
	if t.isLarge(left.typ) {
		t.refuse("a kernel cannot compare values of more than %d numbers at once; compare them in a loop", maxLeaves)
	}
	if isString(left.typ) {
		return apply(isZero, t.read(t.callPrelude("compare", left, right))[0])
	}
	if contains(left.typ, isString) {
		t.refuse("a kernel cannot compare structs or arrays with strings; compare their parts")
	}
	x, y, all := t.read(left), t.read(right), word(1)
	for i, l := range t.leaves(left.typ) {
		if l.isPointer() {
			x[i], y[i] = t.absolutePointer(x[i]), t.absolutePointer(y[i])
		}
		same := apply(equal, x[i], y[i])
		switch {
		case l.isBlank:
		case all.isConstant(1):
			all = same
		default:
			all = apply(and, all, same)
		}
	}
	return all
}

func (t *translator) absolutePointer(p term) term {
	if p.target != nil {
		t.inMemory(*p.target)
	}
	return t.rebase(p, anywhere)
}

func (t *translator) isNil(o operand) term {
	switch p := t.read(o)[0]; {
	case is[*types.Signature](o.typ) && p.function == nil:
		return word(1)
	case p.region.mayBeNil:
		return apply(equal, p, word(nilAddress))
	}
	return word(0)
}

// convert translates the Go conversion typ(o).
func (t *translator) convert(o operand, typ types.Type) operand {
	from, to := kindOf(o.typ), kindOf(typ)
	switch {
	case has(from, types.IsNumeric) && has(to, types.IsNumeric):
		terms, sources := t.read(o), t.leaves(o.typ)
		if len(terms) < t.countLeaves(typ) { // A real constant becomes a complex type parameter.
			terms, sources = append(terms, constant(terms[0].kind, 0)), append(sources, sources[0])
		}
		for i, l := range t.leaves(typ) {
			terms[i] = convertNumber(terms[i], sources[i].number, l.number)
		}
		return operand{typ: typ, terms: terms}
	case (from == types.String) != (to == types.String) && !is[*types.Interface](typ):
		t.refuse("a kernel cannot convert to or from a string, because it has no heap; index the string, or copy it")
	case is[*types.Slice](o.typ) && (is[*types.Array](typ) || is[*types.Pointer](typ)):
		return t.sliceToArray(o, typ)
	}
	return t.as(o, typ)
}

// convertNumber converts one scalar between two of Go's integer or float types.
func convertNumber(x term, from, to types.BasicKind) term {
	kind := valueTypeOf(to)
	var unsignedSource, wideSource opcode
	if has(from, types.IsUnsigned) {
		unsignedSource = 1
	}
	if x.kind == i64 || x.kind == f64 {
		wideSource = 2
	}
	switch {
	case from == to:
		return x
	case x.kind <= i64 && kind == i32:
		return normalize(to, wrap(x))
	case x.kind <= i64 && kind == i64:
		return extend(x, unsignedSource == 0)
	case x.kind <= i64 && kind == f32:
		return cast(f32, opConvertF32+wideSource+unsignedSource, x)
	case x.kind <= i64:
		return cast(f64, opConvertF64+wideSource+unsignedSource, x)
	case kind == f64:
		wide := cast(f64, opPromote, x)
		wide.narrow, wide.isExact = &x, true
		return wide
	case kind == f32 && x.narrow != nil:
		return *x.narrow
	case kind == f32:
		return cast(f32, opDemote, x)
	case to == types.Uint32:
		return wrap(cast(i64, opTruncateI64+wideSource, x))
	case kind == i32:
		return normalize(to, cast(i32, opTruncateI32+wideSource, x))
	case has(to, types.IsUnsigned):
		return cast(i64, opTruncateI64+wideSource+1, x)
	}
	return cast(i64, opTruncateI64+wideSource, x)
}
