package specialize

import (
	"math"
	"math/bits"
	"slices"

	"idlemesh/gpu/device/internal/custom/ir"
)

// spanOf returns the values that an integer can have on the current path.
func (s *pass) spanOf(r ir.Reg) span {
	t := s.TypeOf(r)
	if value, isConst := s.ConstValue(r); isConst {
		return span{t.Signed(value), t.Signed(value)}
	}
	for int(r) >= len(s.spans) {
		s.spans = append(s.spans, anyValue(s.TypeOf(ir.Reg(len(s.spans)))))
	}
	if narrow := s.extendedBy(r); narrow != 0 {
		return s.spans[r].intersect(s.spanOf(narrow))
	}
	if term, c, ok := s.asExactSum(r); ok {
		return s.spans[r].intersect(sum(s.spans[term], span{c, c}))
	}
	return s.spans[r]
}

// asExactSum returns the term and the constant of which r is the sum, if that cannot wrap on the current path.
func (s *pass) asExactSum(r ir.Reg) (term ir.Reg, c int64, ok bool) {
	t := s.TypeOf(r)
	if t != ir.I32 || s.addend(r) == 0 {
		return 0, 0, false
	}
	term, c = s.Definition(r).A, t.Signed(s.addend(r))
	return term, c, sum(s.spans[term], span{c, c}).fits32()
}

// extendedBy returns the I32 of which r is the extension with its sign, or zero.
func (s *pass) extendedBy(r ir.Reg) ir.Reg {
	if in := s.Definition(r); in.Op == ir.Convert && s.TypeOf(r) == ir.I64 && s.TypeOf(in.A) == ir.I32 {
		return in.A
	}
	return 0
}

// learn notes that r lies within a span on the current path.
func (s *pass) learn(r ir.Reg, within span) {
	known := s.spanOf(r)
	_, isConst := s.ConstValue(r)
	if isConst || known.within(within) || known.intersect(within).isEmpty() {
		return
	}
	before := s.spans[r]
	s.spans[r] = known.intersect(within)
	s.record(func() { s.spans[r] = before })
	if term, c, ok := s.asExactSum(r); ok {
		s.learn(term, sum(s.spans[r], span{-c, -c}))
	}
}

// constantIfKnown returns a constant if r can have only one value, and otherwise r.
func (s *pass) constantIfKnown(r ir.Reg) ir.Reg {
	if t := s.TypeOf(r); !t.IsFloat() {
		if known := s.spanOf(r); known.low == known.high {
			return s.Const(t, uint64(known.low))
		}
	}
	return r
}

// decide returns a condition that holds when c does. It is the zero Cond if that is always so, and the second result is
// false if it is never so.
func (s *pass) decide(c ir.Cond) (_ ir.Cond, isPossible bool) {
	if holds, known := s.Decide(c); known {
		return ir.Cond{}, holds
	}
	if s.TypeOf(c.X).IsFloat() {
		return s.decideFloats(c)
	}
	if zero := s.Const(s.TypeOf(c.X), 0); c.Test == ir.AtMost && c.X == zero {
		c.Y = s.signOf(c.Y, maxSignDepth)
	} else if c.Test == ir.Less && c.Y == zero {
		c.X = s.signOf(c.X, maxSignDepth)
	}
	x, y := s.spanOf(c.X), s.spanOf(c.Y)
	isImpossible := func(outcome bool) bool {
		x, y := given(c.Test, outcome, x, y)
		return x.isEmpty() || y.isEmpty()
	}
	switch {
	case isImpossible(!c.Negated):
		return ir.Cond{}, false
	case isImpossible(c.Negated):
		return ir.Cond{}, true
	case s.TypeOf(c.X) == ir.I64 && x.fits32() && y.fits32(): // This keeps the signed and the unsigned order.
		c.X, c.Y = s.narrow(c.X), s.narrow(c.Y)
	}
	return c, true
}

// maxSignDepth bounds the search of signOf.
const maxSignDepth = 6

// signOf returns a register that is negative just if r is. Programs test several bounds at once by the sign of their
// Or, to which a value that is never negative adds nothing.
func (s *pass) signOf(r ir.Reg, depth int) ir.Reg {
	in := s.Definition(r)
	if in.Op != ir.Or || depth == 0 {
		return r
	}
	switch x, y := s.signOf(in.A, depth-1), s.signOf(in.B, depth-1); {
	case s.spanOf(x).low >= 0:
		return y
	case s.spanOf(y).low >= 0:
		return x
	}
	return r
}

// assume notes that c holds on the current path.
func (s *pass) assume(c ir.Cond) {
	if c.Test != ir.Always && !s.TypeOf(c.X).IsFloat() {
		x, y := given(c.Test, !c.Negated, s.spanOf(c.X), s.spanOf(c.Y))
		s.learn(c.X, x)
		s.learn(c.Y, y)
	}
}

func (s *pass) narrow(r ir.Reg) ir.Reg { return s.compute(ir.I32, ir.Instr{Op: ir.Convert, A: r}) }

func (s *pass) widen(r ir.Reg) ir.Reg { return s.Cast(ir.Convert, ir.I64, r) }

// compute returns the result of an instruction that has no effect and reads no memory. Its operands are registers of
// the result.
func (s *pass) compute(t ir.Type, in ir.Instr) ir.Reg {
	switch {
	case in.Op == ir.Uniform && slices.Contains(s.launch.Known, in.Imm):
		return s.Const(t, s.launch.Uniforms[in.Imm])
	case in.Op == ir.Item && s.launch.LastItem <= math.MaxInt32:
		return s.computeWithin(t, in, span{0, int64(s.launch.LastItem)})
	case in.Op == ir.Select:
		return s.choose(t, in)
	case in.Op == ir.Bitcast && s.Definition(in.A).Op == ir.Bitcast:
		return s.Definition(in.A).A
	case in.Op == ir.Div && t.IsFloat():
		return s.divide(t, in)
	case in.A == 0 || s.TypeOf(in.A).IsFloat() || in.Op == ir.Bitcast:
		return s.Compute(t, in)
	case in.Op == ir.Convert || in.Op == ir.ExtendU:
		return s.convert(t, in)
	}
	return s.arithmetic(t, in)
}

// divide emits a division of floats. That by a power of two is a product with its reciprocal, if the type has that.
func (s *pass) divide(t ir.Type, in ir.Instr) ir.Reg {
	bits, isConst := s.ConstValue(in.B)
	divisor := t.Float(bits)
	reciprocal := t.Round(1 / divisor)
	if fraction, _ := math.Frexp(divisor); isConst && math.Abs(fraction) == 0.5 && t.Float(reciprocal)*divisor == 1 {
		return s.With(ir.Mul, in.A, reciprocal)
	}
	return s.Compute(t, in)
}

// computeWithin emits an instruction whose result is known to lie in a span.
func (s *pass) computeWithin(t ir.Type, in ir.Instr, within span) ir.Reg {
	result := s.Compute(t, in)
	s.learn(result, within)
	return s.constantIfKnown(result)
}

func (s *pass) choose(t ir.Type, in ir.Instr) ir.Reg {
	c, isPossible := s.decide(in.Cond)
	in.Cond = c
	switch {
	case !isPossible:
		return in.B
	case c.Test == ir.Always:
		return in.A
	case t.IsFloat():
		return s.Compute(t, in)
	}
	if t == ir.I64 && s.spanOf(in.A).union(s.spanOf(in.B)).fits32() {
		in.A, in.B = s.narrow(in.A), s.narrow(in.B)
		return s.widen(s.choose(ir.I32, in))
	}
	// The condition bounds the operands of a minimum or a maximum.
	spanIf := func(c ir.Cond, r ir.Reg) span {
		defer s.forgetSince(s.clock)
		s.assume(c)
		return s.spanOf(r)
	}
	return s.computeWithin(t, in, spanIf(c, in.A).union(spanIf(c.Not(), in.B)))
}

// convert emits the conversion of an integer.
func (s *pass) convert(t ir.Type, in ir.Instr) ir.Reg {
	x := s.spanOf(in.A)
	switch {
	case t.IsFloat() && s.TypeOf(in.A) == ir.I64 && x.fits32():
		return s.Cast(ir.Convert, t, s.narrow(in.A))
	case in.Op == ir.ExtendU && x.low < 0:
		return s.computeWithin(t, in, span{0, math.MaxUint32})
	case t == ir.I64:
		return s.widen(in.A)
	case t == ir.I32 && x.fits32():
		return s.computeWithin(t, in, x)
	}
	return s.Compute(t, in)
}

// arithmetic emits an operation whose operands and result are integers of type t.
func (s *pass) arithmetic(t ir.Type, in ir.Instr) ir.Reg {
	in.Imm = 0
	x, y := s.spanOf(in.A), anyValue(t)
	if in.B != 0 {
		y = s.spanOf(in.B)
	}
	isNatural := x.low >= 0 && y.low >= 0
	if isNatural { // The signed form has the more exact span, and the cheaper vector code.
		in.Op = withSign(in.Op)
	}
	if in.Op == ir.Or && (s.fitsBelow(y, in.A) || s.fitsBelow(x, in.B)) { // Compilers write such sums that way.
		in.Op = ir.Add
	}
	if in.Op == ir.Shr && t == ir.I64 && x.fits32() && y.low == y.high && y.low&63 > 31 { // Only the sign remains.
		in.B, y = s.Const(t, 31), span{31, 31}
	}
	result := spanOf(in.Op, t, x, y)
	isPowerOfTwo := y.low == y.high && bits.OnesCount64(uint64(y.low)) == 1
	isLowMask := y.low == y.high && y.low&(y.low+1) == 0
	switch {
	case isNatural && (in.Op == ir.Rem && x.high < y.low || in.Op == ir.And && isLowMask && x.high <= y.low):
		return in.A
	case t == ir.I64 && result.union(x).union(y).fits32() && canNarrow(in.Op, x, y):
		in.A, in.B = s.narrow(in.A), s.narrow(in.B)
		return s.widen(s.arithmetic(ir.I32, in))
	case isNatural && isPowerOfTwo && (in.Op == ir.Div || in.Op == ir.Rem): // The builder makes this one instruction.
		in.Op++
	case isNatural && (in.Op == ir.Div || in.Op == ir.Rem):
		in.Imm = uint32(bits.Len64(uint64(x.high)))
	}
	if moved := s.moveConstantOut(t, in); moved != 0 {
		s.learn(moved, result)
		return moved
	}
	return s.computeWithin(t, in, result)
}

// moveConstantOut computes (x+c)+y as (x+y)+c, and (x+c)·k as x·k + c·k. The constant can then meet others, and the
// indices of neighbouring elements share the rest. It returns zero for any other instruction.
func (s *pass) moveConstantOut(t ir.Type, in ir.Instr) ir.Reg {
	factor, hasConstantB := s.ConstValue(in.B)
	if in.Op == ir.Add && s.addend(in.A) == 0 {
		in.A, in.B = in.B, in.A
	}
	c := s.addend(in.A)
	switch {
	case c == 0, in.Op == ir.Add && hasConstantB:
		return 0
	case (in.Op == ir.Mul || in.Op == ir.Shl) && hasConstantB:
		c = ir.Evaluate(in.Op, t, t, c, factor)
	case in.Op != ir.Add:
		return 0
	}
	in.A = s.Definition(in.A).A
	return s.With(ir.Add, s.arithmetic(t, in), c)
}

// addend returns the constant that the instruction of r adds, or zero.
func (s *pass) addend(r ir.Reg) uint64 {
	in := s.Definition(r)
	if c, isConst := s.ConstValue(in.B); isConst && in.Op == ir.Add {
		return c
	}
	return 0
}

// fitsBelow reports whether all values of a span fit into the low zeros of r.
func (s *pass) fitsBelow(values span, r ir.Reg) bool {
	return values.low >= 0 && bits.Len64(uint64(values.high)) <= s.LowZeros(r)
}

// withSign returns the signed form of a division or a remainder, and any other operation as it is.
func withSign(op ir.Op) ir.Op {
	if op == ir.DivU || op == ir.RemU {
		return op - 1
	}
	return op
}

// canNarrow reports whether an operation has the same result in 32 bits as in 64, given that its operands and that
// result fit.
func canNarrow(op ir.Op, x, y span) bool {
	switch op {
	case ir.Add, ir.Sub, ir.Mul, ir.And, ir.Or, ir.Xor, ir.Div, ir.Rem:
		return true
	case ir.Shl, ir.Shr, ir.ShrU:
		return y.within(span{0, 31}) && (op != ir.ShrU || x.low >= 0)
	}
	return false
}
