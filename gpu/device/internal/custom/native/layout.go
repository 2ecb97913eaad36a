package native

import (
	"encoding/binary"
	"slices"

	"idlemesh/gpu/device/internal/custom/ir"
)

// A register is the number of a general or a vector register of the CPU.
type register uint8

// A layout says where a program's values are: in a register, or in a slot of the frame.
type layout struct {
	program   *ir.Program
	registers map[ir.Reg]register
	isVector  []bool // whether each variable is one of package spmd

	frame     []byte         // its initial contents
	stack     int            // the offset of the Stack window in the frame
	spills    map[ir.Reg]int // offsets in the frame
	constants map[uint64]int // offsets in the frame, by the constants' bits
}

// frameAlignment is the size of a cache line, so that no vector in a frame lies in two.
const frameAlignment = 64

func alignUp(n, alignment int) int { return (n + alignment - 1) / alignment * alignment }

// newLayout assigns the registers of the CPU. The slice isVector is nil for a scalar program.
func newLayout(p *ir.Program, isVector []bool, general, vector []register) layout {
	l := layout{spills: map[ir.Reg]int{}, constants: map[uint64]int{}}
	l.program = l.withBases(p)
	l.isVector = make([]bool, len(l.program.Registers))
	copy(l.isVector, isVector)
	l.registers = allocate(l.program, general, vector, l.needsVectorRegister)
	l.stack = alignUp(8*wordOf(p, ir.Inputs+ir.Window(p.Inputs)), frameAlignment)
	l.frame = make([]byte, l.stack+int(p.StackSize))
	return l
}

// loadBase is the operation that assigns a variable from withBases.
const loadBase ir.Op = 0xff

// withBases returns a copy of p with a variable for the address of each window but the stack, and of the cells, so that
// these compete for registers. An access names its variable in Cond.X. Its slot is the word that has the address.
func (l *layout) withBases(p *ir.Program) *ir.Program {
	q, code := *p, slices.Clone(p.Code)
	q.Registers, q.Code = slices.Clip(p.Registers), nil
	bases := map[int]ir.Reg{}
	for i, in := range code {
		word := cellsWord
		switch {
		case in.Size != 0 && in.Window != ir.Stack:
			word = wordOf(p, in.Window)
		case in.Op != ir.Accumulate:
			continue
		}
		if bases[word] == 0 {
			bases[word] = ir.Reg(len(q.Registers))
			q.Registers = append(q.Registers, ir.Register{Type: ir.I64})
			q.Code = append(q.Code, ir.Instr{Op: loadBase, Dst: bases[word]})
			l.spills[bases[word]] = 8 * word
		}
		code[i].Cond.X = bases[word]
	}
	q.Code = append(q.Code, code...)
	return &q
}

func (l *layout) needsVectorRegister(r ir.Reg) bool { return l.isVector[r] || l.isFloat(r) }

func (l *layout) newSlot(bits uint64) int {
	l.frame = binary.LittleEndian.AppendUint64(l.frame, bits)
	return len(l.frame) - 8
}

func (l *layout) constantSlot(bits uint64) int {
	if l.constants[bits] == 0 {
		l.constants[bits] = l.newSlot(bits)
	}
	return l.constants[bits]
}

// slot returns the offset of a constant, or of a variable that has no register.
func (l *layout) slot(r ir.Reg) int {
	if c := l.program.Registers[r]; c.IsConst {
		return l.constantSlot(c.Bits)
	}
	switch {
	case l.spills[r] != 0:
	case l.isVector[r]:
		l.spills[r] = alignUp(len(l.frame), vectorSize)
		l.frame = append(l.frame, make([]byte, l.spills[r]+vectorSize-len(l.frame))...)
	default:
		l.spills[r] = l.newSlot(0)
	}
	return l.spills[r]
}

func (l *layout) isWide(r ir.Reg) bool { return l.program.TypeOf(r).Bits() == 64 }

func (l *layout) isFloat(r ir.Reg) bool { return l.program.TypeOf(r).IsFloat() }

func (l *layout) sharesRegister(a, b ir.Reg) bool {
	first, hasFirst := l.registers[a]
	second, hasSecond := l.registers[b]
	return hasFirst && hasSecond && first == second && l.needsVectorRegister(a) == l.needsVectorRegister(b)
}

// fallsThrough reports whether no machine code lies between instruction i and a label.
func (l *layout) fallsThrough(i int, label uint32) bool {
	const lookAhead = 32
	for _, in := range l.program.Code[i:min(i+lookAhead, len(l.program.Code))] {
		switch {
		case in.Op == ir.Label && in.Imm == label:
			return true
		case in.Op == ir.Label, in.Op == ir.EndLoop, in.Op == ir.Move && l.sharesRegister(in.Dst, in.A):
		default:
			return false
		}
	}
	return false
}

// wordOf returns the word of the frame that holds the address of a window other than the stack.
func wordOf(p *ir.Program, w ir.Window) int {
	if w >= ir.Inputs {
		return firstUniformWord + ir.FirstArgument + len(p.Arguments) + int(w-ir.Inputs)
	}
	return [...]int{ir.Constants: constantsWord, ir.Row: rowWord}[w]
}

// A buffer holds machine code whose jumps are not resolved yet.
type buffer struct {
	code   []byte
	labels []int // their positions
	jumps  []jump
	stops  []stop
}

// A jump is an instruction whose last four bytes lack the distance to a label.
type jump struct{ end, label int }

// A stop is code outside the main path that reports a fault.
type stop struct {
	label int
	fault uint32
}

func (b *buffer) newLabel() int {
	b.labels = append(b.labels, 0)
	return len(b.labels) - 1
}

func (b *buffer) place(label int) { b.labels[label] = len(b.code) }

// stopLabel returns the label of a new stop.
func (b *buffer) stopLabel(fault uint32) int {
	b.stops = append(b.stops, stop{b.newLabel(), fault})
	return len(b.labels) - 1
}

func bit(set bool) byte {
	if set {
		return 1
	}
	return 0
}
