package roofline

import (
	"slices"
	"strings"

	"idlemesh/gpu/device/internal/sass"
)

// A program is a kernel's machine code, with what is needed to map the execution counts of PTX lines onto it.
type program struct {
	sass.Kernel
	blocks [][2]int        // the start and the end of each basic block
	copies map[int]float64 // how often the assembler has repeated each line, such as by unrolling a loop
}

// newProgram splits a kernel's machine code into basic blocks, and estimates how many copies of each PTX line it has.
func newProgram(k sass.Kernel) *program {
	type origin struct {
		line   int
		opcode string
	}
	p := &program{Kernel: k, copies: map[int]float64{}}
	repeats := map[origin]float64{}
	start := 0
	for i, in := range k.Code {
		repeats[origin{in.Line, in.Opcode}]++
		if in.Opcode == "BRA" || in.Opcode == "EXIT" || i+1 == len(k.Code) || k.Code[i+1].IsTarget {
			p.blocks = append(p.blocks, [2]int{start, i + 1})
			start = i + 1
		}
	}
	// One copy of a line can have several instructions with the same opcode, but usually some opcode occurs only once
	// in it. The count of the line's rarest opcode is therefore the number of copies.
	for o, n := range repeats {
		if p.copies[o.line] == 0 || n < p.copies[o.line] {
			p.copies[o.line] = n
		}
	}
	for o, n := range repeats {
		if isAccess(o.opcode) {
			p.copies[o.line] = n
		}
	}
	return p
}

func isAccess(opcode string) bool {
	switch opcode {
	case "LDG", "STG", "LDGSTS", "LDS", "STS", "LDSM":
		return true
	}
	return false
}

// counts returns how often each instruction runs, given a count for each line. The assembler moves arithmetic between
// blocks, so a block runs as often as its median instruction, and at least as often as any of its memory accesses.
func (p *program) counts(ofLine func(int) float64) []float64 {
	counts := make([]float64, len(p.Code))
	for _, b := range p.blocks {
		code, own := p.Code[b[0]:b[1]], counts[b[0]:b[1]]
		if slices.ContainsFunc(code, func(in sass.Instruction) bool { return strings.Contains(in.Text, "slowpath") }) {
			continue
		}
		var ofAccesses float64
		for i, in := range code {
			own[i] = ofLine(in.Line) / p.copies[in.Line]
			if isAccess(in.Opcode) {
				ofAccesses = max(ofAccesses, own[i])
			}
		}
		slices.Sort(own)
		count := max(ofAccesses, own[len(own)/2])
		for i := range own {
			own[i] = count
		}
		if isPadding := code[0].Opcode == "NOP" || code[0].Target == b[0]; isPadding && ofAccesses == 0 {
			clear(own)
		}
	}
	return counts
}
