package gokernel

import (
	"math"
	"slices"
)

// An instruction is a Wasm instruction, except that there is no limit on locals, and a branch names a label instead of
// a nesting depth.
type instruction struct {
	op        opcode
	immediate uint64 // a constant's bits, a local, a label, an offset or a function
	site      site
	operand   int // the number of instructions that compute the value of a local.set, if they can be dropped with it
}

// A mutability says what may change a value.
type mutability uint8

const (
	fixed   mutability = iota // nothing
	private                   // an assignment in the variable's own function
	shared                    // any call
)

// A term is the code of a scalar that has not been emitted yet. That code neither faults nor has an effect, so it can
// be dropped. It is valid until something changes the variables that it reads.
type term struct {
	kind       valueType
	code       []instruction
	mutability mutability // of a single local

	limit uint64 // exclusive upper bound of the unsigned value; zero if unknown
	least uint64 // inclusive lower bound of the unsigned value
	below uint64 // an immutable local holding a length that exceeds the value; zero if none
	// narrow is the result of converting the value to 32 bits, if that is simpler than the value.
	narrow  *term
	isExact bool // The conversion to narrow loses nothing.

	region   region   // of a pointer
	target   *operand // set, instead of code, for a pointer to a variable that is not in memory
	function *closure // set, instead of code, for a function value
}

func constant(kind valueType, bits uint64) term {
	if kind == i32 {
		bits = uint64(uint32(bits))
	}
	code := []instruction{{op: opConst + opcode(kind), immediate: bits}}
	return term{kind: kind, code: code, limit: bits + 1, least: bits}
}

func word(n uint32) term { return constant(i32, uint64(n)) }

func floatConstant(kind valueType, x float64) term {
	if kind == f32 {
		return constant(f32, uint64(math.Float32bits(float32(x))))
	}
	return constant(f64, math.Float64bits(x))
}

// bits returns the value of a constant.
func (x term) bits() (bits uint64, isConstant bool) {
	if len(x.code) != 1 || x.code[0].op == opLocalGet {
		return 0, false
	}
	return x.code[0].immediate, true
}

func (x term) isConstant(want uint64) bool {
	bits, ok := x.bits()
	return ok && bits == constant(x.kind, want).code[0].immediate
}

// isBelow reports whether the value is known to be less than n, and not negative.
func (x term) isBelow(n uint64) bool { return x.limit != 0 && x.limit <= n }

// local returns the local that a term reads, or zero if it does anything else.
func (x term) local() uint64 {
	if len(x.code) != 1 || x.code[0].op != opLocalGet {
		return 0
	}
	return x.code[0].immediate
}

// compute returns the result of an instruction.
func compute(kind valueType, in instruction, operands ...term) term {
	result := term{kind: kind}
	for _, x := range operands {
		result.code = append(result.code, x.code...)
	}
	result.code = append(result.code, in)
	return result
}

func cast(kind valueType, op opcode, x term) term { return compute(kind, instruction{op: op}, x) }

func choose(condition, yes, no term) term {
	if bits, ok := condition.bits(); ok {
		return [...]term{no, yes}[bits]
	}
	return compute(yes.kind, instruction{op: opSelect}, yes, no, condition)
}

// apply returns the result of an operation. It folds the integer arithmetic that indices of unrolled loops need.
func apply(o operation, operands ...term) term {
	x, y := operands[0], operands[len(operands)-1]
	kind := x.kind
	if o.isComparison() {
		kind = i32
	}
	if len(operands) == 2 && x.kind <= i64 {
		if bits, ok := fold(o, x, y); ok {
			return constant(kind, bits)
		}
		switch {
		case y.isConstant(0) && (o == add || o == subtract), y.isConstant(1) && o == multiply:
			return x
		case x.isConstant(0) && o == add:
			return y
		}
	}
	result := compute(kind, instruction{op: o.on(x.kind)}, operands...)
	if x.kind <= i64 {
		result.limit = limitOf(o, x, y)
	}
	// The low 32 bits of these results depend only on the low 32 bits of the operands. Keeping that narrow form lets an
	// index do without 64-bit arithmetic.
	if (o == add || o == subtract || o == multiply || o == and) && x.kind == i64 && hasNarrow(x) && hasNarrow(y) {
		result.narrow = new(apply(o, wrap(x), wrap(y)))
	}
	return result
}

func hasNarrow(x term) bool {
	_, isConstant := x.bits()
	return isConstant || x.narrow != nil
}

// fold computes an integer operation at translation time. It reports false unless both operands are constants and it
// knows the operation.
func fold(o operation, x, y term) (bits uint64, ok bool) {
	a, leftIsConstant := x.bits()
	b, rightIsConstant := y.bits()
	if !leftIsConstant || !rightIsConstant {
		return 0, false
	}
	isSmall := x.isBelow(math.MaxInt32) && y.isBelow(math.MaxInt32)
	switch {
	case o == add:
		return a + b, true
	case o == subtract:
		return a - b, true
	case o == multiply:
		return a * b, true
	case o == and:
		return a & b, true
	case o == xor:
		return a ^ b, true
	case o == greaterU && a > b, o == atLeastU && a >= b:
		return 1, true
	case o == greaterU, o == atLeastU:
		return 0, true
	case (o == divide || o == divideU) && isSmall && b != 0:
		return a / b, true
	case (o == remainder || o == remainderU) && isSmall && b != 0:
		return a % b, true
	}
	return 0, false
}

// limitOf returns an exclusive upper bound for an operation's result, or zero if none is known. Such bounds let the
// translator leave out the checks of indices and shift counts.
func limitOf(o operation, x, y term) uint64 {
	const small = 1 << 15 // Sums and products of such numbers do not wrap.
	switch {
	case o == and && x.limit != 0 && y.limit != 0:
		return min(x.limit, y.limit)
	case o == and:
		return max(x.limit, y.limit)
	case o == remainderU, o == remainder && x.isBelow(math.MaxInt32) && y.isBelow(math.MaxInt32):
		return max(y.limit, 1) - 1
	case o == add && x.isBelow(small) && y.isBelow(small):
		return x.limit + y.limit - 1
	case o == subtract && x.isBelow(small) && y.isBelow(x.least+1):
		return x.limit - y.least
	case o == multiply && x.isBelow(small) && y.isBelow(small):
		return (x.limit-1)*(y.limit-1) + 1
	}
	return 0
}

// not negates a boolean. It inverts a comparison instead, unless NaN forbids that.
func not(x term) term {
	if bits, ok := x.bits(); ok {
		return constant(i32, bits^1)
	}
	opposites := [...][2]operation{
		{equal, notEqual}, {less, greaterOrEqual}, {greater, lessOrEqual}, {lessU, atLeastU}, {greaterU, lessOrEqualU},
	}
	last := len(x.code) - 1
	for _, pair := range opposites {
		for _, kind := range [...]valueType{i32, i64} {
			if i := slices.Index([]opcode{pair[0].on(kind), pair[1].on(kind)}, x.code[last].op); i >= 0 {
				return cast(i32, pair[1-i].on(kind), term{code: x.code[:last]})
			}
		}
	}
	return apply(isZero, x)
}

// wrap returns the lower 32 bits of an integer.
func wrap(x term) term {
	bits, isConstant := x.bits()
	switch {
	case x.kind == i32:
		return x
	case isConstant:
		return constant(i32, bits)
	}
	result := cast(i32, opWrap, x)
	if x.narrow != nil {
		result = *x.narrow
	}
	if x.isBelow(math.MaxInt32) {
		result.limit, result.least = x.limit, x.least
	}
	result.below = x.below
	return result
}

// extend returns an integer with 64 bits.
func extend(x term, isSigned bool) term {
	bits, isConstant := x.bits()
	switch {
	case x.kind == i64:
		return x
	case isConstant && isSigned:
		return constant(i64, uint64(int32(bits)))
	case isConstant:
		return constant(i64, bits)
	}
	result := cast(i64, opExtendS, x)
	if !isSigned || x.isBelow(math.MaxInt32) {
		result = cast(i64, opExtendU, x)
		result.limit, result.least = x.limit, x.least
	}
	result.below, result.narrow = x.below, &x
	return result
}

// resize converts an integer that is not negative, or whose upper bits do not matter.
func resize(x term, kind valueType) term {
	if kind == i32 {
		return wrap(x)
	}
	return extend(x, false)
}
