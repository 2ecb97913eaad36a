package kernel

import (
	"encoding/binary"
	"math"
)

// These constants limit a program of the Expression kernel.
const (
	MaxProgram = 40 // bytes, which is all of Params
	MaxStack   = 4  // values, so that a GPU keeps them in registers
	MaxPlanes  = 8  // tensors in one operand
)

// An Opcode is the first byte of an instruction of the Expression kernel. Opcodes are permanent.
type Opcode = byte

// These are the opcodes. The first three are bases: 8·operand + plane is added to OpLoad, and a Function to the others.
const (
	OpLoad   Opcode = 0x20
	OpUnary  Opcode = 0x40
	OpBinary Opcode = 0x60

	OpConstant Opcode = 1 // followed by four bytes
	OpSelect   Opcode = 2
	OpDup      Opcode = 3
)

// These binary functions exist only in expressions. They give 1 or 0.
const (
	Equal Function = binaryEnd + iota
	NotEqual
	Less
	LessOrEqual
	comparisonEnd
)

// An Expr is a program for the Expression kernel: instructions in postfix order that leave one value on the stack.
type Expr string

// Load returns the element of operand A (0), B (1) or C (2). An operand holds up to MaxPlanes tensors of one shape, one
// after the other, and plane selects among them.
func Load(operand, plane int) Expr {
	if operand < 0 || operand > 2 || plane < 0 || plane >= MaxPlanes {
		return invalidExpr
	}
	return Expr([]byte{OpLoad + byte(MaxPlanes*operand+plane)})
}

// invalidExpr makes Check refuse a program that could not be encoded.
const invalidExpr Expr = "\xff"

// Constant returns a number.
func Constant(v float32) Expr {
	return Expr(binary.LittleEndian.AppendUint32([]byte{OpConstant}, math.Float32bits(v)))
}

// Apply returns f(x) for a function of Unary that has no parameters.
func (x Expr) Apply(f Function) Expr { return x + Expr([]byte{OpUnary + byte(min(f, unaryEnd))}) }

// Combine returns f(x, y) for a function of Binary or a comparison.
func (x Expr) Combine(f Function, y Expr) Expr {
	if x == y {
		y = Expr([]byte{OpDup})
	}
	return x + y + Expr([]byte{OpBinary + byte(min(f, comparisonEnd))})
}

// Add returns x + y.
func (x Expr) Add(y Expr) Expr { return x.Combine(Plus, y) }

// Sub returns x - y.
func (x Expr) Sub(y Expr) Expr { return x.Combine(Minus, y) }

// Mul returns x·y.
func (x Expr) Mul(y Expr) Expr { return x.Combine(Times, y) }

// Div returns x/y.
func (x Expr) Div(y Expr) Expr { return x.Combine(Over, y) }

// Select returns no where x is zero, and yes elsewhere.
func (x Expr) Select(yes, no Expr) Expr { return x + yes + no + Expr([]byte{OpSelect}) }

// Params returns the Params of a command that runs x. Check refuses them if x is longer than MaxProgram.
func (x Expr) Params() [10]uint32 { return x.Encode() }

// Encode is the same as Params.
func (x Expr) Encode() (p [10]uint32) {
	if len(x) > MaxProgram {
		x = invalidExpr
	}
	for i := range len(x) {
		p[i/4] |= uint32(x[i]) << (i % 4 * 8)
	}
	return p
}

// Broadcast returns the flag by which an operand of Expression has length 1 along M (0), N (1), K (2) or L (3).
func Broadcast(operand, axis int) uint16 { return 1 << (4*operand + axis) }

// An Instruction is a decoded step of an expression.
type Instruction struct {
	Op  Opcode // without what is added to a base
	Arg uint32 // the addend, or the bits of a constant
}

// Instruction decodes the instruction at a byte offset of an Expression command's program, and returns the offset of
// the next. Its Op is zero at the end.
func (c *Command) Instruction(at int) (in Instruction, next int) {
	code := func(i int) byte {
		if i >= MaxProgram {
			return 0
		}
		return byte(c.Params[i/4] >> (i % 4 * 8))
	}
	switch op := code(at); {
	case op == OpConstant:
		constant := binary.LittleEndian.Uint32([]byte{code(at + 1), code(at + 2), code(at + 3), code(at + 4)})
		return Instruction{op, constant}, at + 5
	case op < OpLoad:
		return Instruction{Op: op}, at + 1
	default:
		return Instruction{op &^ 31, uint32(op & 31)}, at + 1
	}
}

// effect returns how many values an instruction needs on the stack, by how many it changes their number, and its cost.
func (in Instruction) effect() (needs, adds int, flop uint64, ok bool) {
	f := in.Arg
	switch in.Op {
	case OpLoad:
		return 0, 1, 0, f < 3*MaxPlanes
	case OpConstant:
		return 0, 1, 0, true
	case OpDup:
		return 1, 1, 0, true
	case OpSelect:
		return 3, -2, 1, true
	case OpBinary:
		return 2, -1, 1, f > 0 && f < comparisonEnd
	case OpUnary:
		hasParameters := f == LeakyReLU || f == ELU || f >= HardSigmoid && f <= Clip
		return 1, 0, ExpFLOP, f > 0 && f < unaryEnd && !hasParameters
	}
	return 0, 0, 0, false
}

// analyse validates a program. It returns the number of planes in each operand and the FLOP for one element.
func analyse(c *Command) (planes [3]uint64, flop uint64, err string) {
	depth, ended := 0, false
	for at := 0; at < MaxProgram; {
		var in Instruction
		if in, at = c.Instruction(at); in.Op == 0 {
			ended = true
			continue
		}
		needs, adds, cost, ok := in.effect()
		switch {
		case !ok || at > MaxProgram:
			return planes, 0, "the program has an unknown instruction, or more than 40 bytes"
		case ended:
			return planes, 0, "the program continues after a zero byte"
		case depth < needs:
			return planes, 0, "an instruction has too few values on the stack"
		case depth+adds > MaxStack:
			return planes, 0, "the program has more than 4 values on the stack"
		case in.Op == OpLoad:
			planes[in.Arg/MaxPlanes] = max(planes[in.Arg/MaxPlanes], u(in.Arg%MaxPlanes)+1)
		}
		depth, flop = depth+adds, flop+cost
	}
	if depth != 1 {
		return planes, 0, "the program must leave one value on the stack"
	}
	return planes, flop, ""
}

func expression(c *Command, f *footprint) string {
	planes, flop, err := analyse(c)
	if err != "" {
		return err
	}
	n := prod(u(c.M), u(c.N), u(c.K), u(c.L))
	f.ops[0], f.flop = writes(n), mul(n, flop)
	for i, o := range [...]*Operand{&c.A, &c.B, &c.C} {
		words := planes[i]
		for axis, size := range [...]uint32{c.M, c.N, c.K, c.L} {
			if c.Flags&Broadcast(i, axis) == 0 {
				words = mul(words, u(size))
			}
		}
		// Planes of a broadcast operand can add up to the size of Dst, which checkOverlap would take for work in place.
		f.ops[1+i] = reads(words)
		if planes[i] > 1 && o.Buffer != 0 && *o == c.Dst {
			err = "Dst may not be an operand with several planes"
		}
	}
	return err
}
