package spmd

import (
	"slices"

	"idlemesh/gpu/device/internal/custom/ir"
)

// An emitter builds a Program. It moves what all gangs share to a prologue, and reuses results between two labels.
// Unused results are deleted in the end, so a caller may compute one in case it is needed.
type emitter struct {
	out      *Program
	prologue []ir.Instr
	roles    []role // for each register
	consts   map[ir.Register]ir.Reg
	hoisted  map[ir.Instr]ir.Reg // the instructions of the prologue, with a type in place of their Dst
	local    map[ir.Instr]ir.Reg // those since the last label
	sums     map[ir.Reg]sum      // the results of addConstant since the last label
}

type sum struct {
	term     ir.Reg
	constant uint64
}

// A role says how often a register is assigned.
type role uint8

const (
	temporary role = iota // by one instruction
	invariant             // in the prologue, or never
	variable              // by any number of instructions
)

func (e *emitter) typeOf(r ir.Reg) ir.Type { return e.out.TypeOf(r) }

func (e *emitter) newRegister(t ir.Type, isVector bool, r role) ir.Reg {
	e.out.Registers = append(e.out.Registers, ir.Register{Type: t})
	e.out.IsVector = append(e.out.IsVector, isVector)
	e.roles = append(e.roles, r)
	return ir.Reg(len(e.roles) - 1)
}

// constant returns a scalar constant with the low bits of a value.
func (e *emitter) constant(t ir.Type, bits uint64) ir.Reg {
	c := ir.Register{Type: t, IsConst: true, Bits: t.Wrap(bits)}
	if e.consts[c] == 0 {
		e.consts[c] = e.newRegister(t, false, invariant)
		e.out.Registers[e.consts[c]] = c
	}
	return e.consts[c]
}

// word returns an I32 constant.
func (e *emitter) word(value uint32) ir.Reg { return e.constant(ir.I32, uint64(value)) }

func (e *emitter) constValue(r ir.Reg) (bits uint64, ok bool) {
	return e.out.Registers[r].Bits, e.out.Registers[r].IsConst
}

func (e *emitter) emit(in ir.Instr) { e.out.Code = append(e.out.Code, in) }

func (e *emitter) move(to, from ir.Reg) { e.emit(ir.Instr{Op: ir.Move, Dst: to, A: from}) }

// newVariable returns a variable with the type and the value of initial.
func (e *emitter) newVariable(initial ir.Reg) ir.Reg {
	r := e.newRegister(e.typeOf(initial), e.out.IsVector[initial], variable)
	e.move(r, initial)
	return r
}

// define emits an instruction in place, as one that reads memory must be, and returns its result.
func (e *emitter) define(t ir.Type, isVector bool, in ir.Instr) ir.Reg {
	in.Dst = e.newRegister(t, isVector, temporary)
	e.emit(in)
	return in.Dst
}

// defineOnce is like define, but emits the instruction in the prologue.
func (e *emitter) defineOnce(t ir.Type, isVector bool, in ir.Instr) ir.Reg {
	in.Dst = e.newRegister(t, isVector, invariant)
	e.prologue = append(e.prologue, in)
	return in.Dst
}

// compute returns the result of an instruction that has no effect, and reads no memory.
func (e *emitter) compute(t ir.Type, isVector bool, in ir.Instr) ir.Reg {
	_, hasConstantB := e.constValue(in.B)
	canHoist := isVector || t.IsFloat() || !isDivision(in.Op) || hasConstantB // A divisor needs its check first.
	for _, r := range in.Sources() {
		if e.roles[*r] == variable {
			return e.define(t, isVector, in)
		}
		canHoist = canHoist && e.roles[*r] == invariant
	}
	key := in
	key.Dst = ir.Reg(t)
	known, define := e.local, e.define
	if canHoist {
		known, define = e.hoisted, e.defineOnce
	}
	r := known[key]
	if r == 0 {
		r = define(t, isVector, in)
		known[key] = r
	}
	return r
}

func isDivision(op ir.Op) bool { return op >= ir.Div && op <= ir.RemU }

// scalar returns the result of an operation whose operands are scalars of its result's type.
func (e *emitter) scalar(op ir.Op, x, y ir.Reg) ir.Reg {
	t := e.typeOf(x)
	a, isConstX := e.constValue(x)
	b, isConstY := e.constValue(y)
	switch {
	case isConstX && isConstY:
		return e.constant(t, ir.Evaluate(op, t, t, a, b))
	case isConstY && op == ir.Sub && !t.IsFloat():
		return e.addConstant(x, -b)
	case isConstY && op == ir.Add && !t.IsFloat():
		return e.addConstant(x, b)
	}
	return e.compute(t, false, ir.Instr{Op: op, A: x, B: y})
}

// addConstant adds to an integer. If that is a sum with a constant itself, the two constants are added first.
func (e *emitter) addConstant(x ir.Reg, c uint64) ir.Reg {
	t := e.typeOf(x)
	if s, isSum := e.sums[x]; isSum {
		x, c = s.term, c+s.constant
	}
	if t.Wrap(c) == 0 {
		return x
	}
	result := e.compute(t, false, ir.Instr{Op: ir.Add, A: x, B: e.constant(t, c)})
	if e.roles[x] != variable {
		e.sums[result] = sum{x, c}
	}
	return result
}

// with is like scalar, with a constant as the second operand.
func (e *emitter) with(op ir.Op, x ir.Reg, bits uint64) ir.Reg {
	return e.scalar(op, x, e.constant(e.typeOf(x), bits))
}

// choose returns the scalar x if c holds, and otherwise y.
func (e *emitter) choose(c ir.Cond, x, y ir.Reg) ir.Reg {
	a, isConstX := e.constValue(c.X)
	b, isConstY := e.constValue(c.Y)
	switch {
	case !isConstX || !isConstY:
		return e.compute(e.typeOf(x), false, ir.Instr{Op: ir.Select, Cond: c, A: x, B: y})
	case ir.Holds(c.Test, e.typeOf(c.X), a, b) != c.Negated:
		return x
	}
	return y
}

// compare returns the condition that compares a scalar with a constant.
func (e *emitter) compare(test ir.Test, x ir.Reg, bits uint64) ir.Cond {
	return ir.Cond{Test: test, X: x, Y: e.constant(e.typeOf(x), bits)}
}

func (e *emitter) newLabel() uint32 {
	e.out.Labels++
	return uint32(e.out.Labels - 1)
}

func (e *emitter) jumpIf(c ir.Cond, label uint32) { e.emit(ir.Instr{Op: ir.Jump, Cond: c, Imm: label}) }

// leaveIf is like jumpIf, but omits a jump whose condition has been tested since the last label.
func (e *emitter) leaveIf(c ir.Cond, label uint32) {
	key := ir.Instr{Op: ir.Jump, Cond: c}
	if _, isTested := e.local[key]; isTested {
		return
	}
	e.jumpIf(c, label)
	if e.roles[c.X] != variable && e.roles[c.Y] != variable {
		e.local[key] = 0
	}
}

// place emits a Label or a Loop.
func (e *emitter) place(op ir.Op, label uint32) {
	e.local, e.sums = map[ir.Instr]ir.Reg{}, map[ir.Reg]sum{}
	e.emit(ir.Instr{Op: op, Imm: label})
}

// repeat emits a loop that runs its body, and again for as long as the body's result holds.
func (e *emitter) repeat(body func() ir.Cond) {
	start := e.newLabel()
	e.place(ir.Loop, start)
	e.jumpIf(body(), start)
	e.emit(ir.Instr{Op: ir.EndLoop})
}

func (e *emitter) finish() *Program {
	e.out.Code = slices.Concat(e.prologue, e.out.Code)
	e.out.RemoveDeadCode()
	return e.out
}
