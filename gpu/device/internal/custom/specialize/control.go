package specialize

import (
	"slices"

	"idlemesh/gpu/device/internal/custom/ir"
)

// An edge is a path to a label.
type edge struct {
	place     int     // where the path can assign variables
	condition ir.Cond // holds on the path
	time      int     // by pass.clock
	block     int     // by pass.blocks
	loops     []loop  // those that were open
	values    []fact  // for each variable that is live at the label
}

// A fact describes a value at some point of the program.
type fact struct {
	value ir.Reg
	span  span
}

func (s *pass) factAbout(source ir.Reg) fact {
	value := s.valueOf(source)
	return fact{value, s.spanOf(value)}
}

// An entry is something that has been learnt on the current path.
type entry struct {
	time int
	undo func()
}

func (s *pass) record(undo func()) {
	s.log = append(s.log, entry{s.clock, undo})
	s.clock++
}

// forgetSince withdraws what has been learnt since some time.
func (s *pass) forgetSince(time int) {
	for len(s.log) > 0 && s.log[len(s.log)-1].time >= time {
		s.log[len(s.log)-1].undo()
		s.log = s.log[:len(s.log)-1]
	}
}

func (s *pass) addEdge(label uint32, c ir.Cond) {
	e := edge{place: s.Reserve(), condition: c, time: s.clock, block: s.blocks, loops: slices.Clone(s.loops)}
	s.assume(c)
	for r := range s.live[label].All() {
		e.values = append(e.values, fact{s.values[r], s.spanOf(s.values[r])})
	}
	s.forgetSince(e.time)
	if len(s.edges[label]) == 0 {
		s.labels[label] = s.NewLabel()
	}
	s.edges[label] = append(s.edges[label], e)
	s.effort += len(e.values)
}

func (s *pass) jump(in ir.Instr) {
	if len(s.loops) > 0 && in.Imm == s.loops[len(s.loops)-1].label {
		s.repeat()
		return
	}
	s.noteTest(in.Cond)
	c, isPossible := s.decide(in.Cond)
	if !isPossible {
		return
	}
	s.addEdge(in.Imm, c)
	if c.Test == ir.Always {
		s.isDead, s.delayed = true, &in
		return
	}
	s.JumpIf(c, s.labels[in.Imm])
	s.assume(c.Not())
}

// join merges the paths to a label. A value that differs between them gets a variable, which each path assigns.
func (s *pass) join(label uint32) {
	if len(s.edges[label]) == 0 {
		return
	}
	if !s.isDead {
		s.addEdge(label, ir.Cond{})
	}
	if s.delayed != nil && s.delayed.Imm != label {
		s.JumpIf(ir.Cond{}, s.labels[s.delayed.Imm])
	}
	s.isDead, s.delayed = false, nil
	s.Place(s.labels[label])
	s.blocks++
	edges := s.edges[label]
	s.edges[label] = nil // An unrolled loop comes here again.
	s.forgetSince(edges[0].time)
	if len(edges) == 1 {
		s.assume(edges[0].condition)
	}
	for i, r := range slices.Collect(s.live[label].All()) {
		s.values[r] = s.merge(edges, i)
	}
}

// merge returns the register that has the edges' values with some index.
func (s *pass) merge(edges []edge, index int) ir.Reg {
	first := edges[0].values[index].value
	all, zeros := edges[0].values[index].span, s.LowZeros(first)
	needsVariable, canNarrow := false, s.TypeOf(first) == ir.I64
	for _, e := range edges {
		f := e.values[index]
		all, zeros = all.union(f.span), min(zeros, s.LowZeros(f.value))
		needsVariable = needsVariable || f.value != first || s.leavesLoop(e, f.value)
		canNarrow = canNarrow && s.narrowForFree(f.value) != 0
	}
	if !needsVariable {
		s.learn(first, all)
		return first
	}
	variable := s.newPhi(s.TypeOf(first), canNarrow, all, zeros)
	for i, e := range edges {
		value := e.values[index].value
		if i > 0 && edges[i-1].block == e.block && edges[i-1].values[index].value == value {
			continue // The path has passed the last edge's assignment.
		}
		if canNarrow {
			value = s.narrowForFree(value)
		}
		s.AssignAt(e.place, variable, value)
	}
	return s.asType(s.TypeOf(first), variable)
}

// leavesLoop reports whether an edge takes an integer out of the loop that computes it. Such a value gets a variable of
// its own. Items may leave in different iterations, and yet share the value within the loop.
func (s *pass) leavesLoop(e edge, value ir.Reg) bool {
	_, isConst := s.ConstValue(value)
	if isConst || s.TypeOf(value).IsFloat() {
		return false
	}
	for depth, l := range e.loops {
		if l.unrolling == nil && (depth >= len(s.loops) || s.loops[depth].label != l.label) {
			return value >= l.firstRegister
		}
	}
	return false
}

// narrowForFree returns an I32 that has the value of the I64 r and needs no instruction, or zero.
func (s *pass) narrowForFree(r ir.Reg) ir.Reg {
	if value, isConst := s.ConstValue(r); isConst && s.spanOf(r).fits32() {
		return s.Const(ir.I32, value)
	}
	return s.extendedBy(r)
}

// newPhi returns a variable for values of type t, of which some facts are known. It is an I32 if isNarrow is set.
func (s *pass) newPhi(t ir.Type, isNarrow bool, within span, lowZeros int) ir.Reg {
	if isNarrow {
		t = ir.I32
	}
	variable := s.NewVariable(t)
	if !t.IsFloat() {
		s.learn(variable, within)
		s.AssumeLowZeros(variable, min(lowZeros, t.Bits()))
	}
	return variable
}

// asType converts an integer to the integer type t, and returns a float as it is.
func (s *pass) asType(t ir.Type, r ir.Reg) ir.Reg {
	if s.TypeOf(r) == t {
		return r
	}
	return s.compute(t, ir.Instr{Op: ir.Convert, A: r})
}
