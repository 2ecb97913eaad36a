package ir

import (
	"iter"
	"math/bits"
	"slices"
)

// A Set is a set of a program's registers.
type Set []uint64

// NewSet returns an empty set that can hold all registers of p.
func (p *Program) NewSet() Set { return make(Set, len(p.Registers)/64+1) }

// Has reports whether r is in s.
func (s Set) Has(r Reg) bool { return s[r/64]>>(r%64)&1 != 0 }

// Add puts r into s.
func (s Set) Add(r Reg) { s[r/64] |= 1 << (r % 64) }

// Remove takes r out of s.
func (s Set) Remove(r Reg) { s[r/64] &^= 1 << (r % 64) }

// Merge adds the registers of other to s.
func (s Set) Merge(other Set) {
	for i, word := range other {
		s[i] |= word
	}
}

// All yields the registers of s in ascending order. The caller may remove the one that it gets.
func (s Set) All() iter.Seq[Reg] {
	return func(yield func(Reg) bool) {
		for i, word := range s {
			for ; word != 0; word &= word - 1 {
				if !yield(Reg(64*i + bits.TrailingZeros64(word))) {
					return
				}
			}
		}
	}
}

// LiveAtLabels returns for each label the variables that a path from there may read before it assigns them. The set of
// a label that is not placed is nil. The time grows with the depth of the loops.
func (p *Program) LiveAtLabels() []Set {
	atLabel, live := make([]Set, p.Labels), p.NewSet()
	for hasChanged := true; hasChanged; {
		hasChanged = false
		clear(live)
		for i := len(p.Code) - 1; i >= 0; i-- {
			in := &p.Code[i]
			if (in.Op == Jump || in.Op == Stop) && in.Cond.Test == Always {
				clear(live)
			}
			switch {
			case in.Op == Jump:
				live.Merge(atLabel[in.Imm])
			case (in.Op == Label || in.Op == Loop) && !slices.Equal(atLabel[in.Imm], live):
				atLabel[in.Imm] = slices.Clone(live)
				hasChanged = hasChanged || in.Op == Loop // Only a backward jump has seen the earlier set.
			}
			live.Remove(in.Dst)
			for _, r := range in.Sources() {
				if *r != 0 && !p.Registers[*r].IsConst {
					live.Add(*r)
				}
			}
		}
	}
	return atLabel
}

// MarkOperands marks every register from which a marked integer is computed. A load does not count as a computation.
func (p *Program) MarkOperands(marked []bool) {
	operands := make(flow, len(p.Registers))
	for i := range p.Code {
		in := &p.Code[i]
		if in.Dst == 0 || in.Op == Load || p.TypeOf(in.Dst).IsFloat() {
			continue
		}
		for _, r := range in.Sources() {
			if *r != 0 {
				operands[in.Dst] = append(operands[in.Dst], *r)
			}
		}
	}
	operands.spread(marked)
}
