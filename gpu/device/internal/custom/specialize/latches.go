package specialize

import "idlemesh/gpu/device/internal/custom/ir"

// withSingleLatches returns a copy of p in which each loop has one backward jump. That jump has no condition, and
// directly precedes the EndLoop. The second result is the greatest depth of loops.
func withSingleLatches(p *ir.Program) (_ *ir.Program, depth int) {
	lastJump := make([]int, p.Labels) // A position is never zero, because the loop's start precedes it.
	for i, in := range p.Code {
		if in.Op == ir.Jump {
			lastJump[in.Imm] = i
		}
	}
	q := *p
	q.Code = make([]ir.Instr, 0, len(p.Code))
	newLabel := func() uint32 {
		q.Labels++
		return uint32(q.Labels - 1)
	}
	var open []uint32
	latches := map[uint32]uint32{}
	for i, in := range p.Code {
		switch latch, isBackward := latches[in.Imm]; {
		case in.Op == ir.EndLoop, in.Op == ir.Loop && lastJump[in.Imm] == 0:
		case in.Op == ir.Loop:
			open, latches[in.Imm] = append(open, in.Imm), newLabel()
			depth = max(depth, len(open))
			q.Code = append(q.Code, in)
		case in.Op == ir.Jump && isBackward:
			in.Imm = latch
			q.Code = append(q.Code, in)
		default:
			q.Code = append(q.Code, in)
		}
		// The code after a loop's last backward jump cannot repeat, so the loop ends as soon as its inner loops have.
		for len(open) > 0 && lastJump[open[len(open)-1]] <= i {
			start, exit := open[len(open)-1], newLabel()
			open = open[:len(open)-1]
			leave := ir.Instr{Op: ir.Jump, Imm: exit}
			if last := q.Code[len(q.Code)-1]; last.Op == ir.Jump && last.Imm == latches[start] && last.Cond.Test != ir.Always {
				leave.Cond = last.Cond.Not()
				q.Code = q.Code[:len(q.Code)-1]
			}
			q.Code = append(q.Code, leave, ir.Instr{Op: ir.Label, Imm: latches[start]},
				ir.Instr{Op: ir.Jump, Imm: start}, ir.Instr{Op: ir.EndLoop}, ir.Instr{Op: ir.Label, Imm: exit})
		}
	}
	return &q, depth
}
