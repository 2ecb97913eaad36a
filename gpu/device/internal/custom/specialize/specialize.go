// Package specialize compiles a kernel's program again, for the values that some of its uniforms have in a launch.
//
// The result has the same rows, cells, faults and fuel as the original. It is faster because constants are folded,
// short loops are unrolled, checks that the ranges of their operands decide are gone, and 64-bit arithmetic on small
// numbers takes 32 bits. It is also in the form that package spmd needs: only a phi node is assigned more than once,
// and each loop ends with its only backward jump.
//
// The time is bounded whatever the program, and the functions are safe for concurrent use. Package ir has the terms.
package specialize

import (
	"slices"

	"idlemesh/gpu/device/internal/custom/ir"
)

// These limits bound the time for a program.
const (
	maxCode   = 1 << 14
	maxDepth  = 12      // of loops
	maxEffort = 1 << 19 // counts the live variables at all jumps of one pass
	maxPasses = 10      // that may guess the ranges of loops' variables
)

// A Launch says what the specialised program may assume.
type Launch struct {
	// Known lists the indices of the uniforms that have the values in Uniforms.
	Known    []uint32
	Uniforms []uint64
	// LastItem is an upper bound of the items' numbers.
	LastItem uint32
}

// Decisive returns the indices of the uniforms that are worth knowing, because they decide addresses, divisors or
// jumps. The limit of fuel is not among them, because it changes from launch to launch.
func Decisive(p *ir.Program) []uint32 {
	isDecisive := make([]bool, len(p.Registers))
	for _, in := range p.Code {
		switch in.Op {
		case ir.Load, ir.Store:
			isDecisive[in.A] = true
		case ir.Div, ir.DivU, ir.Rem, ir.RemU:
			isDecisive[in.B] = true
		case ir.Jump, ir.Stop:
			isDecisive[in.Cond.X], isDecisive[in.Cond.Y] = true, true
		}
	}
	p.MarkOperands(isDecisive)
	var indices []uint32
	for _, in := range p.Code {
		if in.Op == ir.Uniform && in.Imm != ir.FuelLimit && isDecisive[in.Dst] && !p.TypeOf(in.Dst).IsFloat() {
			indices = append(indices, in.Imm)
		}
	}
	return indices
}

// Program returns the form of p for a launch, or nil if p is too large.
func Program(p *ir.Program, launch Launch) *ir.Program {
	return specialized(p, launch, func(p *ir.Program) []bool { return make([]bool, len(p.Registers)) })
}

// specialized is like Program. The function marks the integers whose conversions from floats must be small.
func specialized(p *ir.Program, launch Launch, markSmall func(*ir.Program) []bool) *ir.Program {
	if len(p.Code) > maxCode {
		return nil
	}
	source, depth := withSingleLatches(p)
	if depth > maxDepth {
		return nil
	}
	live, guesses, staysLoop := source.LiveAtLabels(), map[loopVariable]guess{}, make([]bool, source.Labels)
	isIndex := markSmall(source)
	// The first pass guesses that no loop changes its variables. Each further one widens the guesses that were wrong.
	for count := 0; ; count++ {
		result := *p
		result.Registers, result.Code, result.Labels = nil, nil, 0
		s := &pass{
			Builder: ir.NewBuilder(&result), source: source, result: &result, launch: launch, live: live,
			values: make([]ir.Reg, len(source.Registers)), edges: make([][]edge, source.Labels),
			labels: make([]uint32, source.Labels), loads: map[ir.Instr]ir.Reg{}, isSmall: map[ir.Reg]bool{},
			isIndex: isIndex, guesses: guesses, staysLoop: staysLoop, mayGuess: count < maxPasses,
		}
		if !s.run() {
			return nil
		}
		if !s.hasGuessedWrong {
			s.Assemble()
			return &result
		}
	}
}

// A pass translates the program once.
type pass struct {
	*ir.Builder
	source, result *ir.Program
	launch         Launch
	live           []ir.Set // for each label
	isIndex        []bool   // for each register of the source; all false unless the program is tentative
	position       int      // of the current instruction in the source
	steps          int      // counts the instructions so far
	values         []ir.Reg // the register of the result that now has the value of each one of the source

	spans   []span              // for each register of the result, on the current path
	loads   map[ir.Instr]ir.Reg // those on the current path from windows that never change
	isSmall map[ir.Reg]bool     // the floats that are known to be small on the current path
	log     []entry             // the changes to those three, oldest first
	clock   int                 // counts those changes

	labels  []uint32  // the label of the result for each one that has edges
	edges   [][]edge  // for each label
	isDead  bool      // No path reaches the current instruction.
	delayed *ir.Instr // a jump without a condition, which is not needed if its label comes next
	loops   []loop    // the open ones, outermost first
	blocks  int       // counts the labels and the loops so far
	effort  int

	guesses                   map[loopVariable]guess
	staysLoop                 []bool // for each label
	mayGuess, hasGuessedWrong bool
}

// run translates all instructions. It returns false if that takes too long.
func (s *pass) run() bool {
	for ; s.position < len(s.source.Code); s.position++ {
		in := s.source.Code[s.position]
		s.steps++
		s.KeepsInPlace = len(s.loops) == 0 || s.loops[0].unrolling != nil
		switch {
		case s.effort > maxEffort:
			return false
		case in.Op == ir.Label:
			s.join(in.Imm)
		case in.Op == ir.Loop:
			s.openLoop()
		case in.Op == ir.EndLoop:
			s.closeLoop()
		case in.Op == ir.Return && s.isDead:
			s.Emit(ir.Instr{Op: ir.Return, A: s.Const(ir.I32, 0)})
		case !s.isDead:
			s.instruction(in)
		}
	}
	return true
}

// instruction translates an instruction that a path reaches, and that is not the target of jumps.
func (s *pass) instruction(in ir.Instr) {
	for _, r := range in.Sources() {
		*r = s.valueOf(*r)
	}
	dst, t := in.Dst, s.source.TypeOf(in.Dst)
	in.Dst = 0
	switch in.Op {
	case ir.Move:
		s.values[dst] = in.A
	case ir.Jump:
		s.jump(in)
	case ir.Stop:
		s.stop(in)
	case ir.Load:
		s.values[dst] = s.load(t, in)
	case ir.Store:
		s.store(in)
	case ir.Accumulate, ir.Return:
		s.Emit(in)
	case ir.Convert:
		if _, isConst := s.ConstValue(in.A); s.isIndex[dst] && s.TypeOf(in.A).IsFloat() && !t.IsFloat() && !isConst {
			s.values[dst] = s.convertSmall(t, in.A)
			return
		}
		fallthrough
	default:
		s.values[dst] = s.compute(t, in)
	}
}

// valueOf returns the register of the result that stands for one of the source.
func (s *pass) valueOf(r ir.Reg) ir.Reg {
	switch register := s.source.Registers[r]; {
	case r == 0:
		return 0
	case register.IsConst:
		return s.Const(register.Type, register.Bits)
	}
	return s.constantIfKnown(s.values[r])
}

func (s *pass) stop(in ir.Instr) {
	c, isPossible := s.decide(in.Cond)
	if !isPossible {
		return
	}
	s.StopIf(c, ir.Fault(in.Imm))
	if c.Test == ir.Always {
		s.isDead = true
		return
	}
	s.assume(c.Not())
}

// store emits a Store. It merges one that clears a word with one that has cleared the word before, so that a row of
// 64-bit values is never used in smaller parts.
func (s *pass) store(in ir.Instr) {
	position, isConst := s.ConstValue(in.A)
	clearsWord := in.Size == 4 && in.B == s.Const(ir.I32, 0)
	if last := len(s.result.Code) - 1; last >= 0 && clearsWord && isConst && position%8 == 4 {
		earlier := in
		earlier.A = s.Const(ir.I32, position-4)
		if s.result.Code[last] == earlier {
			s.Retract(last)
			in.A, in.B, in.Size = earlier.A, s.Const(ir.I64, 0), 8
		}
	}
	s.Emit(in)
}

func (s *pass) load(t ir.Type, in ir.Instr) ir.Reg {
	key := in
	key.Dst = ir.Reg(t)
	if earlier := s.loads[key]; earlier != 0 {
		return earlier
	}
	in.Dst = s.NewVariable(t)
	s.Emit(in)
	if 8*int(in.Size) < t.Bits() {
		s.learn(in.Dst, span{0, 1<<(8*in.Size) - 1})
	}
	if !slices.Contains([]ir.Window{ir.Stack, ir.Row}, in.Window) {
		s.loads[key] = in.Dst
		s.record(func() { delete(s.loads, key) })
	}
	return in.Dst
}
