package specialize

import "idlemesh/gpu/device/internal/custom/ir"

// An access through a computed pointer tests one window after the other, and starts with the stack. If the pointer
// derives from a local array, that test always passes, although no span proves it.

// nearStack is how far from the stack a pointer into it may start, as for a loop whose first index is 1000.
const nearStack = 1 << 20

// expectStack turns such a test into a check, where the pointer is likely to be in the stack.
func expectStack(p *ir.Program) {
	typical := typicalValues(p)
	for i := range p.Code {
		in := &p.Code[i]
		if in.Op != ir.Jump || in.Cond.Test != ir.LessU || !in.Cond.Negated || !guardsStackAccess(p, i) {
			continue
		}
		if position := typical[in.Cond.X]; !position.varies && isNear(position.bits, 0) {
			in.Op, in.Imm = ir.Stop, uint32(ir.BadRead)
		}
	}
}

// guardsStackAccess reports whether the jump at a position is taken just if the next access lies outside the stack.
func guardsStackAccess(p *ir.Program, position int) bool {
	const lookAhead = 4
	c := p.Code[position].Cond
	for _, in := range p.Code[position+1 : min(position+1+lookAhead, len(p.Code))] {
		if in.Size != 0 {
			room := ir.Register{Type: ir.I32, IsConst: true, Bits: uint64(p.StackSize - uint32(in.Size) + 1)}
			return in.Window == ir.Stack && in.A == c.X && p.Registers[c.Y] == room
		}
	}
	return false
}

func isNear(x, y uint64) bool { return uint32(x-y+nearStack) <= 2*nearStack }

// A typical is the value that an I32 has if everything unknown is zero, and every loop is in its first iteration.
type typical struct {
	bits    uint64
	isKnown bool
	varies  bool // It may come from distant values, such as pointers into two windows.
}

func (t typical) join(other typical) typical {
	if !t.isKnown {
		return other
	}
	t.varies = t.varies || other.varies || !isNear(t.bits, other.bits)
	return t
}

func typicalValues(p *ir.Program) []typical {
	all := make([]typical, len(p.Registers))
	for r, register := range p.Registers {
		all[r] = typical{bits: register.Bits, isKnown: register.IsConst}
	}
	for _, in := range p.Code {
		x, y, value := all[in.A], all[in.B], typical{isKnown: true}
		switch {
		case in.Dst == 0 || p.TypeOf(in.Dst) != ir.I32:
			continue
		case in.Op == ir.Move:
			value = x
		case in.Op == ir.Select:
			value = x.join(y)
		case in.Op >= ir.Add && in.Op <= ir.Mul, in.Op >= ir.And && in.Op <= ir.ShrU:
			value.bits, value.varies = ir.Evaluate(in.Op, ir.I32, ir.I32, x.bits, y.bits), x.varies || y.varies
		}
		all[in.Dst] = all[in.Dst].join(value)
	}
	return all
}
