package specialize

import (
	"math"

	"idlemesh/gpu/device/internal/custom/ir"
)

// A loop is one that is being translated.
type loop struct {
	label         uint32
	unrolling     *unrolling // nil if it stays a loop
	start         int        // the position of its Loop in the result, or -1 if there is none
	firstRegister ir.Reg     // the first that the loop has defined
	phis          []phi
	repeats       bool // A path reaches its backward jump.
}

// A phi is a variable that a loop carries from one iteration to the next.
type phi struct {
	source, variable ir.Reg
	span             span // as guessed
	lowZeros         int  // as guessed
}

// A loopVariable names a register of the source within one loop.
type loopVariable struct {
	label  uint32
	source ir.Reg
}

// A guess says how far a loop's variable moves from its initial span. The zero value means not at all.
type guess struct {
	down, up    reach
	isUnaligned bool // It does not keep the alignment of its initial value.
}

type reach uint8

const (
	staysInitial reach = iota
	staysIn32Bits
	unbounded
)

// wordZeros is the number of low zeros that the strictest check of alignment needs.
const wordZeros = 2

// guessAbout returns what to assume of a loop's variable, given its initial value.
func (s *pass) guessAbout(v loopVariable, initial fact) phi {
	g := s.guesses[v]
	if !s.mayGuess {
		g = guess{unbounded, unbounded, true}
	}
	lows := [...]int64{initial.span.low, min(initial.span.low, math.MinInt32), math.MinInt64}
	highs := [...]int64{initial.span.high, max(initial.span.high, math.MaxInt32), math.MaxInt64}
	p := phi{source: v.source, span: span{lows[g.down], highs[g.up]}.intersect(anyValue(s.TypeOf(initial.value)))}
	if !g.isUnaligned {
		p.lowZeros = min(s.LowZeros(initial.value), wordZeros)
	}
	return p
}

// openLoop starts the loop at the current position.
func (s *pass) openLoop() {
	l := loop{label: s.source.Code[s.position].Imm, start: -1, firstRegister: ir.Reg(len(s.result.Registers))}
	if !s.isDead {
		l.unrolling = s.startUnrolling(l.label)
	}
	if s.isDead || l.unrolling != nil {
		s.loops = append(s.loops, l)
		return
	}
	isAssigned := make([]bool, len(s.source.Registers))
	for _, in := range s.source.Code[s.position+1:] {
		if in.Op == ir.Jump && in.Imm == l.label {
			break
		}
		isAssigned[in.Dst] = true
	}
	for r := range s.live[l.label].All() {
		if !isAssigned[r] {
			continue
		}
		initial, t := s.factAbout(r), s.source.TypeOf(r)
		p := s.guessAbout(loopVariable{l.label, r}, initial)
		p.variable = s.newPhi(t, t == ir.I64 && p.span.fits32(), p.span, p.lowZeros)
		s.Emit(ir.Instr{Op: ir.Move, Dst: p.variable, A: s.asType(s.TypeOf(p.variable), initial.value)})
		l.phis = append(l.phis, p)
	}
	l.start = len(s.result.Code)
	s.blocks++
	s.labels[l.label] = s.NewLabel()
	s.Emit(ir.Instr{Op: ir.Loop, Imm: s.labels[l.label]})
	for _, p := range l.phis {
		s.values[p.source] = s.asType(s.source.TypeOf(p.source), p.variable)
	}
	s.loops = append(s.loops, l)
	s.effort += len(l.phis) + len(isAssigned)/64
}

// repeat emits the backward jump of the innermost loop. If the next iteration starts with values that agree with the
// guesses, then those hold in all iterations, by induction.
func (s *pass) repeat() {
	l := &s.loops[len(s.loops)-1]
	if l.unrolling != nil {
		s.unrollNext()
		return
	}
	var variables, values []ir.Reg
	for _, p := range l.phis {
		next := s.factAbout(p.source)
		if !s.TypeOf(next.value).IsFloat() {
			s.verify(loopVariable{l.label, p.source}, p, next)
		}
		variables = append(variables, p.variable)
		values = append(values, s.asType(s.TypeOf(p.variable), next.value))
	}
	s.Assign(variables, values)
	s.JumpIf(ir.Cond{}, s.labels[l.label])
	l.repeats, s.isDead = true, true
}

// verify widens the guess about a variable for the next pass, if its next value contradicts that.
func (s *pass) verify(v loopVariable, guessed phi, next fact) {
	g := s.guesses[v]
	if next.span.low < guessed.span.low {
		g.down++
	}
	if next.span.high > guessed.span.high {
		g.up++
	}
	g.isUnaligned = g.isUnaligned || s.LowZeros(next.value) < guessed.lowZeros
	s.hasGuessedWrong = s.hasGuessedWrong || g != s.guesses[v]
	s.guesses[v] = g
}

// closeLoop ends the innermost loop. One that never repeats becomes plain code.
func (s *pass) closeLoop() {
	l := s.loops[len(s.loops)-1]
	s.loops = s.loops[:len(s.loops)-1]
	switch {
	case l.repeats:
		s.Emit(ir.Instr{Op: ir.EndLoop})
	case l.start >= 0:
		s.Retract(l.start)
	}
}
