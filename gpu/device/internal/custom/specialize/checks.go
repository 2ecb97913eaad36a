package specialize

import "idlemesh/gpu/device/internal/custom/ir"

// maxDistance bounds how far apart the positions of a merged check may be.
const maxDistance = 1 << 12

// An offset is a register's value as the sum of another and a constant.
type offset struct {
	base     ir.Reg
	constant uint32
}

// A boundsCheck is a Stop that passes if its position is below a constant limit.
type boundsCheck struct {
	index    int // in the code
	position ir.Reg
	constant uint32 // of the position's offset
}

// mergeChecks lets the check of a position also cover those just above it that follow before any jump or label. Their
// accesses then start from the first position too, so they need neither a check nor an address of their own. An item
// may fault earlier, and at another site.
func mergeChecks(p *ir.Program) {
	offsets := map[ir.Reg]offset{}
	checks := map[ir.Reg][]boundsCheck{} // by the base of their position
	merged := map[ir.Reg]offset{}        // the positions whose checks have been removed
	assignments := make([]int, len(p.Registers))
	for _, in := range p.Code {
		assignments[in.Dst]++
	}
	offsetOf := func(r ir.Reg) offset {
		if o, ok := offsets[r]; ok {
			return o
		}
		return offset{base: r}
	}
	code := p.Code[:0]
	for _, in := range p.Code {
		switch {
		case in.Op == ir.Label, in.Op == ir.Loop, in.Op == ir.Jump, in.Dst != 0 && assignments[in.Dst] > 1:
			offsets, checks, merged = map[ir.Reg]offset{}, map[ir.Reg][]boundsCheck{}, map[ir.Reg]offset{}
		case in.Op == ir.Add && p.TypeOf(in.Dst) == ir.I32 && p.Registers[in.B].IsConst:
			o := offsetOf(in.A)
			offsets[in.Dst] = offset{o.base, o.constant + uint32(p.Registers[in.B].Bits)}
		case isBoundsCheck(p, in):
			o := offsetOf(in.Cond.X)
			if from, ok := cover(p, code, checks[o.base], in, o.constant); ok {
				merged[in.Cond.X] = from
				continue
			}
			checks[o.base] = append(checks[o.base], boundsCheck{len(code), in.Cond.X, o.constant})
		}
		if from, ok := merged[in.A]; ok && in.Size != 0 && in.Window == ir.Stack && from.constant%4 == 0 {
			in.A, in.Imm = from.base, in.Imm+from.constant
		}
		code = append(code, in)
	}
	p.Code = code
}

func isBoundsCheck(p *ir.Program, in ir.Instr) bool {
	c := in.Cond
	return in.Op == ir.Stop && c.Test == ir.LessU && c.Negated && p.TypeOf(c.X) == ir.I32 && p.Registers[c.Y].IsConst
}

// cover tightens one of the earlier checks so that a later one cannot fail, and returns the later position as an offset
// from that of the earlier. Both have the same base, to which the later adds a constant.
func cover(p *ir.Program, code []ir.Instr, earlier []boundsCheck, later ir.Instr, constant uint32) (offset, bool) {
	const maxCandidates = 4
	limit := uint32(p.Registers[later.Cond.Y].Bits)
	for _, check := range earlier[max(len(earlier)-maxCandidates, 0):] {
		distance := constant - check.constant
		if distance > maxDistance || distance >= limit {
			continue
		}
		if c := &code[check.index].Cond; uint64(limit-distance) < p.Registers[c.Y].Bits {
			c.Y = p.NewRegister(ir.Register{Type: ir.I32, IsConst: true, Bits: uint64(limit - distance)})
		}
		return offset{check.position, distance}, true
	}
	return offset{}, false
}
