package ir

import (
	"math"
	"slices"
)

// A flow is a dataflow graph. For each register, it lists the registers to which a property propagates from that one.
type flow [][]Reg

// spread marks every register that the flow reaches from a marked one.
func (f flow) spread(marked []bool) {
	var work []Reg
	for r, isMarked := range marked {
		if isMarked {
			work = append(work, Reg(r))
		}
	}
	for len(work) > 0 {
		from := work[len(work)-1]
		work = work[:len(work)-1]
		for _, to := range f[from] {
			if !marked[to] {
				marked[to] = true
				work = append(work, to)
			}
		}
	}
}

// removeUnreachableCode deletes the instructions that no path reaches, and the labels of no jump.
func (p *Program) removeUnreachableCode() {
	isTarget, isReached := make([]bool, p.Labels), true
	var loops []bool // whether each open loop is reached
	code := p.Code[:0]
	for _, in := range p.Code {
		keeps := isReached
		switch in.Op {
		case Label:
			keeps = isTarget[in.Imm]
			isReached = isReached || keeps
		case Loop:
			loops = append(loops, isReached)
		case EndLoop:
			keeps, loops = loops[len(loops)-1], loops[:len(loops)-1]
		case Jump, Stop:
			if isReached && in.Op == Jump {
				isTarget[in.Imm] = true
			}
			isReached = isReached && in.Cond.Test != Always
		case Return:
			keeps = true
		}
		if keeps {
			code = append(code, in)
		}
	}
	p.Code = code
}

// RemoveDeadCode deletes the instructions whose results nothing needs.
func (p *Program) RemoveDeadCode() {
	isNeeded, needs := make([]bool, len(p.Registers)), make(flow, len(p.Registers))
	isNeeded[0] = true // An instruction without a result has an effect.
	for i := range p.Code {
		in := &p.Code[i]
		for _, r := range in.Sources() {
			needs[in.Dst] = append(needs[in.Dst], *r)
		}
	}
	needs.spread(isNeeded)
	p.Code = slices.DeleteFunc(p.Code, func(in Instr) bool { return !isNeeded[in.Dst] })
}

// canonicalizeNaNs makes NaN results deterministic, because devices differ in the bits of the NaNs that they compute.
// The program behaves as if every computed NaN were replaced by the canonical one at once. To save time, the
// replacement is inserted only where a float's bits can be observed, and not within a chain of arithmetic.
func (p *Program) canonicalizeNaNs() {
	keepsBits := p.findKeptBits()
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
			if isObserved[p.copyOf(&in)] && !keepsBits[*r] && !p.Registers[*r].IsConst {
				canonical := Reg(len(p.Registers))
				p.Registers = append(p.Registers, Register{Type: p.TypeOf(*r)})
				code = append(code, Instr{Op: Canonical, Dst: canonical, A: *r})
				*r = canonical
			}
		}
		code = append(code, in)
	}
	p.Code = code
}

// findKeptBits reports for each register whether it can hold a NaN that did not come from arithmetic, such as one
// loaded from memory. The bits of such a NaN must be preserved.
func (p *Program) findKeptBits() []bool {
	keepsBits, copiedTo := make([]bool, len(p.Registers)), make(flow, len(p.Registers))
	for r, register := range p.Registers {
		keepsBits[r] = register.IsConst && register.Type.IsFloat() && math.IsNaN(register.Type.Float(register.Bits))
	}
	for i := range p.Code {
		switch in := &p.Code[i]; in.Op {
		case Uniform, Load, Bitcast, Neg, Abs:
			keepsBits[in.Dst] = true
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
