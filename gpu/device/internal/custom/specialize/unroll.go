package specialize

import (
	"slices"

	"idlemesh/gpu/device/internal/custom/ir"
)

// A short loop with a constant count is unrolled, by translating its body once for each iteration. Its counter is then
// a constant, so the indices of a stencil share their arithmetic and their checks. A pass tries that with every loop,
// and notes for the next pass where it has failed.

const (
	maxUnrolledIterations = 16
	maxUnrolledBody       = 256  // instructions; a longer body gains little, and takes long to compile
	maxUnrolledSteps      = 4000 // for one loop, with its inner ones
)

// An unrolling describes a loop that is being unrolled.
type unrolling struct {
	position   int // of the Loop in the source
	firstStep  int // by pass.steps
	iterations int
	// isCounted says that the current iteration has compared two constants that are near each other.
	isCounted    bool
	hasInnerLoop bool // which stays a loop
}

// startUnrolling returns the state for the loop at the current position, or nil if that must stay a loop.
func (s *pass) startUnrolling(label uint32) *unrolling {
	body := s.source.Code[s.position:min(s.position+maxUnrolledBody, len(s.source.Code))]
	isShort := slices.Contains(body, ir.Instr{Op: ir.Jump, Imm: label})
	if isShort && s.mayGuess && !s.staysLoop[label] && s.steps < maxCode {
		return &unrolling{position: s.position, firstStep: s.steps}
	}
	for _, outer := range s.loops {
		if outer.unrolling != nil {
			outer.unrolling.hasInnerLoop = true
		}
	}
	return nil
}

// noteTest looks at the condition of a jump, which may be the test of a loop's counter.
func (s *pass) noteTest(c ir.Cond) {
	const near = 8 * maxUnrolledIterations // A counter may step by 8 bytes.
	x, isConstX := s.ConstValue(c.X)
	y, isConstY := s.ConstValue(c.Y)
	if len(s.loops) == 0 || !isConstX || !isConstY || s.TypeOf(c.X).Wrap(x-y+near) > 2*near {
		return
	}
	if u := s.loops[len(s.loops)-1].unrolling; u != nil {
		u.isCounted = true
	}
}

// unrollNext continues with the next iteration of the innermost loop. If that turns out to be too long, the rest
// becomes a loop.
func (s *pass) unrollNext() {
	l := s.loops[len(s.loops)-1]
	u := l.unrolling
	u.iterations++
	s.position = u.position
	if u.isCounted && !u.hasInnerLoop && u.iterations <= maxUnrolledIterations && s.steps-u.firstStep <= maxUnrolledSteps {
		u.isCounted = false
		return
	}
	s.staysLoop[l.label], s.hasGuessedWrong = true, true
	s.loops = s.loops[:len(s.loops)-1]
	s.openLoop()
}
