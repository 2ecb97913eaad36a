package ir

import "slices"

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
