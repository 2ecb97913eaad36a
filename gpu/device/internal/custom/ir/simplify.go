package ir

import "math/bits"

// simplify folds constants and applies algebraic identities. It returns a register that already holds the result of in,
// or zero if in must still be emitted, possibly after being rewritten to a cheaper form.
func (b *Builder) simplify(t Type, in *Instr) Reg {
	switch in.Op {
	case Item, Uniform:
		return 0
	case Select:
		return b.simplifySelect(in)
	}
	x, isConstX := b.ConstValue(in.A)
	y, isConstY := b.ConstValue(in.B)
	switch operand := b.Definition(in.A); {
	case isConstX && (isConstY || in.B == 0):
		return b.Const(t, Evaluate(in.Op, t, b.TypeOf(in.A), x, y))
	case t.IsFloat() || b.TypeOf(in.A).IsFloat():
		return 0
	case in.Op == Convert && t == I32 && (operand.Op == Convert || operand.Op == ExtendU) && b.TypeOf(operand.A) == I32:
		return operand.A
	case isConstX && in.Op.IsCommutative():
		in.A, in.B = in.B, in.A
		return b.simplifyWithConstant(t, in, x)
	case isConstY:
		return b.simplifyWithConstant(t, in, y)
	}
	return 0
}

// IsCommutative reports whether the operands of op can be swapped.
func (op Op) IsCommutative() bool {
	return op == Add || op == Mul || op == And || op == Or || op == Xor
}

func (b *Builder) simplifySelect(in *Instr) Reg {
	switch holds, known := b.Decide(in.Cond); {
	case in.A == in.B, known && holds:
		return in.A
	case known:
		return in.B
	}
	return 0
}

// simplifyWithConstant applies algebraic identities to an integer operation whose second operand is the constant c. It
// returns a register that holds the result, or zero if no identity applies.
func (b *Builder) simplifyWithConstant(t Type, in *Instr, c uint64) Reg {
	x, operand := in.A, b.Definition(in.A)
	inner, hasInner := b.ConstValue(operand.B)
	isPowerOfTwo := bits.OnesCount64(c) == 1
	log := uint64(bits.TrailingZeros64(c))
	switch op := in.Op; {
	case c == 0 && (op == Add || op == Or || op == Xor || op == Shl || op == Shr || op == ShrU):
		return x
	case op == And && bits.Len64(c) <= b.facts[x].lowZeros:
		return b.Const(t, 0)
	case op == Sub:
		return b.With(Add, x, -c)
	case op == Add && operand.Op == Add && hasInner:
		return b.With(Add, operand.A, inner+c)
	case op == Mul && isPowerOfTwo:
		return b.With(Shl, x, log)
	case op == DivU && isPowerOfTwo:
		return b.With(ShrU, x, log)
	case op == RemU && isPowerOfTwo:
		return b.With(And, x, c-1)
	case (op == Div || op == Rem) && isPowerOfTwo && c != t.SignBit():
		// A shift rounds down, so a negative dividend needs a bias to round towards zero.
		biased := b.Apply(Add, x, b.With(And, b.With(Shr, x, uint64(t.Bits()-1)), c-1))
		if op == Div {
			return b.With(Shr, biased, log)
		}
		return b.Apply(Sub, x, b.With(And, biased, -c))
	}
	return 0
}

// lowZerosOf returns how many low bits are known to be zero in the result of in, so that checks of alignment can be
// omitted.
func (b *Builder) lowZerosOf(t Type, in Instr) (n int) {
	if t.IsFloat() || b.TypeOf(in.A).IsFloat() {
		return 0
	}
	x, y := b.facts[in.A].lowZeros, b.facts[in.B].lowZeros
	switch in.Op {
	case Add, Sub, Or, Xor, Select:
		n = min(x, y)
	case And:
		n = max(x, y)
	case Mul:
		n = x + y
	case Shl:
		count, _ := b.ConstValue(in.B)
		n = x + int(count)&(t.Bits()-1)
	case Convert, ExtendU:
		n = x
	}
	return min(n, t.Bits())
}
