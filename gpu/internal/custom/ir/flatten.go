package ir

// maxFlattened is the most instructions that two branches may have to be flattened. More would cost as much as a
// mispredicted jump.
const maxFlattened = 8

// A Fork is the place of a conditional jump that skips a first branch, and leads to a second.
type Fork int

// Fork is like JumpIf, and returns the place for Flatten.
func (b *Builder) Fork(c Cond, label uint32) Fork {
	f := Fork(len(b.program.Code))
	b.JumpIf(c, label)
	return f
}

// Flatten is if-conversion. If the code since a fork is two short branches without effects, it removes their jumps, so
// that both always run. It returns what each branch has added to a counter, which they now leave alone.
func (b *Builder) Flatten(f Fork, counter Reg) (added [2]Reg, ok bool) {
	code := b.program.Code[f:]
	const jumpsAndLabel, reservations = 3, 2
	if len(code) > 2*maxFlattened+jumpsAndLabel+reservations || code[0].Op != Jump || code[0].Cond.Test == Always {
		return added, false
	}
	var kept []Instr
	var addends [2][]Reg
	branch := 0
	for i := 1; i < len(code); i++ {
		switch in := code[i]; {
		case in.Op == 0:
		case in.Op == Add && in.Dst == counter:
			addends[branch] = append(addends[branch], in.B)
		case branch == 0 && in.Op == Jump && in.Cond.Test == Always && i+1 < len(code) && code[i+1].Op == Label:
			branch, i = 1, i+1
		case in.Dst != counter && in.Op.isCheap() && len(kept) < maxFlattened:
			kept = append(kept, in)
		default:
			return added, false
		}
	}
	if branch == 0 {
		return added, false
	}
	b.program.Code = append(b.program.Code[:f], kept...)
	for i := range added {
		added[i] = b.Const(I32, 0)
		for _, addend := range addends[i] {
			added[i] = b.Apply(Add, added[i], addend)
		}
	}
	return added, true
}

// isCheap reports whether op takes a few cycles, and has no effect.
func (op Op) isCheap() bool {
	return op >= Add && op <= Select && (op < Div || op > RemU) && op != Sqrt
}
