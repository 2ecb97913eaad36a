package ir

import (
	"math"
	"slices"
)

// canonicalizeNaNs makes NaN results deterministic, because devices differ in the bits of the NaNs that they compute.
// The program behaves as if every computed NaN were replaced by the canonical one at once. To save time, the
// replacement is inserted only where a float's bits can be observed, and not within a chain of arithmetic.
//
// If the stack is transparent, its floats count as results of arithmetic too.
func (p *Program) canonicalizeNaNs(isStackTransparent bool) {
	keepsBits := p.findKeptBits(isStackTransparent)
	isObserved, copiedFrom := make([]bool, len(p.Registers)), make(flow, len(p.Registers))
	isObserved[0] = true // Register 0 stands for memory and integers, where every bit shows.
	for i := range p.Code {
		in := &p.Code[i]
		for _, r := range p.copiedFloats(in) {
			if keepsBits[*r] {
				copiedFrom[p.copyOf(in)] = append(copiedFrom[p.copyOf(in)], *r)
			}
		}
	}
	copiedFrom.spread(isObserved)
	code := make([]Instr, 0, len(p.Code))
	for _, in := range p.Code {
		for _, r := range p.copiedFloats(&in) {
			isHidden := isStackTransparent && in.usesStack()
			if isObserved[p.copyOf(&in)] && !keepsBits[*r] && !p.Registers[*r].IsConst && !isHidden {
				canonical := p.NewRegister(Register{Type: p.TypeOf(*r)})
				code = append(code, Instr{Op: Canonical, Dst: canonical, A: *r})
				*r = canonical
			}
		}
		code = append(code, in)
	}
	p.Code = code
}

// DeferNaNs moves the replacements of NaNs to where the bits can still be observed, now that other passes have removed
// some accesses to memory. The program must be as package specialize leaves it, and its stack is undefined afterwards.
func (p *Program) DeferNaNs() {
	for i := range p.Code {
		if in := &p.Code[i]; in.Op == Canonical {
			in.Op = Move
		}
	}
	isStackTransparent := p.hasTransparentStack()
	p.shortenExtremes(p.findKeptBits(isStackTransparent))
	p.canonicalizeNaNs(isStackTransparent)
}

// shortenExtremes saves a selection in C's fmax and Rust's max, and in their minima, where any NaN will do if both
// operands are one. Compilers replace each operand by the other if it is a NaN, and then compare the two:
//
//	x = a is NaN ? b : a         x = a
//	y = b is NaN ? x : b    →    y = b < a ? a : b
//	z = y < x ? x : y            z = b is NaN ? a : y
func (p *Program) shortenExtremes(keepsBits []bool) {
	reads, assignments := make([]int, len(p.Registers)), make([]int, len(p.Registers))
	for i := range p.Code {
		assignments[p.Code[i].Dst]++
		for _, r := range p.Code[i].Sources() {
			reads[*r]++
		}
	}
	unlessNaN := func(dst, tested, ifNaN, otherwise Reg) Instr {
		isNaN := Cond{Test: Equal, Negated: true, X: tested, Y: tested}
		return Instr{Op: Select, Dst: dst, A: ifNaN, B: otherwise, Cond: isNaN}
	}
	for i := 0; i+2 < len(p.Code); i++ {
		first, second, third := &p.Code[i], &p.Code[i+1], &p.Code[i+2]
		a, b, x, y, z := first.B, first.A, first.Dst, second.Dst, third.Dst
		if *first != unlessNaN(x, a, b, a) || *second != unlessNaN(y, b, x, b) || keepsBits[a] || keepsBits[b] {
			continue
		}
		isMinimum, isMaximum := third.Cond == Cond{Test: Less, X: x, Y: y}, third.Cond == Cond{Test: Less, X: y, Y: x}
		hasNoOtherUse := assignments[x] == 1 && assignments[y] == 1 && reads[x] == 3 && reads[y] == 2
		if third.Op != Select || third.A != x || third.B != y || !isMinimum && !isMaximum || !hasNoOtherUse {
			continue
		}
		order := Cond{Test: Less, X: a, Y: b}
		if isMaximum {
			order.X, order.Y = b, a
		}
		*first = Instr{Op: Move, Dst: x, A: a}
		*second = Instr{Op: Select, Dst: y, A: a, B: b, Cond: order}
		*third = unlessNaN(z, b, a, y)
	}
}

func (in *Instr) usesStack() bool { return in.Size != 0 && in.Window == Stack }

// hasTransparentStack reports whether the stack holds only zeros and results of float32 arithmetic, and is read only as
// such floats.
func (p *Program) hasTransparentStack() bool {
	keepsBits := p.findKeptBits(true)
	return !slices.ContainsFunc(p.Code, func(in Instr) bool {
		value := max(in.Dst, in.B)
		isZeros := p.Registers[value].IsConst && p.Registers[value].Bits == 0 && in.Size >= 4
		return in.usesStack() && !isZeros && (p.TypeOf(value) != F32 || keepsBits[value])
	})
}

// findKeptBits reports for each register whether it can hold a NaN that did not come from arithmetic, such as one
// loaded from memory. The bits of such a NaN must be preserved.
func (p *Program) findKeptBits(isStackTransparent bool) []bool {
	keepsBits, copiedTo := make([]bool, len(p.Registers)), make(flow, len(p.Registers))
	for r, register := range p.Registers {
		keepsBits[r] = register.IsConst && register.Type.IsFloat() && math.IsNaN(register.Type.Float(register.Bits))
	}
	for i := range p.Code {
		switch in := &p.Code[i]; in.Op {
		case Uniform, Load, Bitcast, Neg, Abs:
			keepsBits[in.Dst] = keepsBits[in.Dst] || !isStackTransparent || !in.usesStack()
		case Move, Select:
			for _, r := range p.copiedFloats(in) {
				copiedTo[*r] = append(copiedTo[*r], in.Dst)
			}
		}
	}
	copiedTo.spread(keepsBits)
	return keepsBits
}

// copiedFloats returns the operands of in that are floats whose bits it passes on.
func (p *Program) copiedFloats(in *Instr) []*Reg {
	switch {
	case in.Op == Store && p.TypeOf(in.B).IsFloat():
		return []*Reg{&in.B}
	case !p.TypeOf(in.A).IsFloat():
		return nil
	case in.Op == Select:
		return []*Reg{&in.A, &in.B}
	case in.Op == Move, in.Op == Neg, in.Op == Abs, in.Op == Bitcast:
		return []*Reg{&in.A}
	}
	return nil
}

// copyOf returns the float register to which an instruction copies the bits of its copiedFloats. It returns zero if the
// bits go to memory or to an integer.
func (p *Program) copyOf(in *Instr) Reg {
	if p.TypeOf(in.Dst).IsFloat() {
		return in.Dst
	}
	return 0
}
