package specialize

import (
	"math"

	"idlemesh/gpu/device/internal/custom/ir"
)

// An index that comes from a float has 64 bits in Go, and its conversion saturates in most languages. Both are slow in
// vectors. A tentative program checks instead that the float is small, and computes in 32 bits.

// smallFloat bounds the magnitude of a small float. It leaves room to add to the index.
const smallFloat = 1 << 30

// findIndices reports for each register whether the position of an access, or a cell's number, is computed from it.
func findIndices(p *ir.Program) []bool {
	isIndex := make([]bool, len(p.Registers))
	for _, in := range p.Code {
		isIndex[in.A] = isIndex[in.A] || in.Op == ir.Load || in.Op == ir.Store || in.Op == ir.Accumulate
	}
	p.MarkOperands(isIndex)
	return isIndex
}

// convertSmall emits the conversion of a float to an integer of type t, for which the float must be small.
func (s *pass) convertSmall(t ir.Type, x ir.Reg) ir.Reg {
	const guards = 2 // A saturating conversion replaces its operand by zero at each end of the range.
	conversion := ir.Instr{Op: ir.Convert, A: s.requireSmall(x, guards)}
	return s.asType(t, s.computeWithin(ir.I32, conversion, span{-smallFloat, smallFloat}))
}

// requireSmall returns x after a check that it is small. If x is a choice between another float and zero, the check
// goes to that float, where it may decide the choice.
func (s *pass) requireSmall(x ir.Reg, depth int) ir.Reg {
	t := s.TypeOf(x)
	if in := s.Definition(x); depth > 0 && in.Op == ir.Select && in.B == s.Const(t, 0) {
		in.A = s.requireSmall(in.A, depth-1)
		return s.choose(t, in)
	}
	isSmall := s.Compare(ir.Less, s.Apply(ir.Abs, x, 0), t.Round(smallFloat))
	s.stop(ir.Instr{Op: ir.Stop, Cond: isSmall.Not(), Imm: uint32(ir.Overflow)})
	if !s.isSmall[x] {
		s.isSmall[x] = true
		s.record(func() { delete(s.isSmall, x) })
	}
	return x
}

// decideFloats is like decide. It knows the outcome if a small float is compared with a larger constant.
func (s *pass) decideFloats(c ir.Cond) (_ ir.Cond, isPossible bool) {
	t := s.TypeOf(c.X)
	x, isConstX := s.ConstValue(c.X)
	y, isConstY := s.ConstValue(c.Y)
	if s.isSmall[c.X] && isConstY && math.Abs(t.Float(y)) >= smallFloat ||
		s.isSmall[c.Y] && isConstX && math.Abs(t.Float(x)) >= smallFloat {
		return ir.Cond{}, ir.Holds(c.Test, t, x, y) != c.Negated // Zero stands for the small float.
	}
	return c, true
}
