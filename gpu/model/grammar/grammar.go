// Package grammar tells which texts begin a JSON value that fits a schema.
//
// States are made when a text first reaches them and remember their transitions, so trying a whole
// vocabulary costs a look-up a byte. The States of one schema are for one goroutine.
package grammar

import (
	"encoding/binary"
	"slices"
)

// A rule is a byte from lo to hi, a sequence, or a choice. Rules may form cycles.
type rule struct {
	lo, hi byte // hi is zero unless it is a byte
	choice bool
	parts  []*rule
}

func span(lo, hi byte) *rule      { return &rule{lo: lo, hi: hi} }
func seq(parts ...*rule) *rule    { return &rule{parts: parts} }
func either(parts ...*rule) *rule { return &rule{choice: true, parts: parts} }
func maybe(parts ...*rule) *rule  { return either(seq(), seq(parts...)) }
func oneOf(bytes string) *rule    { return either(text(bytes).parts...) }

func text(s string) *rule {
	r := seq()
	for _, b := range []byte(s) {
		r.parts = append(r.parts, span(b, b))
	}
	return r
}

// repeat takes r from least to most times; a negative most is no bound.
func repeat(r *rule, least, most int) *rule {
	rest := seq()
	if most < 0 {
		*rest = *maybe(r, rest)
	}
	for range most - least {
		rest = maybe(r, rest)
	}
	return seq(append(slices.Repeat([]*rule{r}, least), rest)...)
}

// A stack is the rules that are yet to come: the number of its top frame, or zero for none.
type stack uint32

type frame struct {
	rule  *rule
	below stack
}

// Bounds of what an ambiguous or endless schema can take. Beyond them fewer texts fit, never more.
const (
	maxVisits = 1 << 13 // stacks tried for one transition
	maxFrames = 1 << 17
	maxSize   = 8 << 20 // bytes of states that are remembered
)

type machine struct {
	frames []frame
	stacks map[frame]stack
	states map[string]*State
	size   int
}

// A State is all that may follow some text. Nil means that nothing does, and the text does not fit.
type State struct {
	m      *machine
	stacks []stack // sorted; each begins with a byte, or is empty
	tried  [256]bool
	next   [256]*State
}

func begin(r *rule) *State {
	m := &machine{frames: []frame{{}}, stacks: map[frame]stack{}, states: map[string]*State{}}
	return m.state([]stack{m.push(r, 0)})
}

func (m *machine) push(r *rule, below stack) stack {
	f := frame{r, below}
	s, ok := m.stacks[f]
	if !ok {
		s = stack(len(m.frames))
		m.frames, m.stacks[f] = append(m.frames, f), s
	}
	return s
}

// unfold replaces rules by their parts until every stack begins with a byte.
func (m *machine) unfold(todo []stack) (done []stack) {
	seen := map[stack]bool{}
	for i := 0; i < min(len(todo), maxVisits) && len(m.frames) < maxFrames; i++ {
		s := todo[i]
		switch f := m.frames[s]; {
		case seen[s]:
		case s == 0 || f.rule.hi != 0:
			done = append(done, s)
		case f.rule.choice:
			for _, r := range f.rule.parts {
				todo = append(todo, m.push(r, f.below))
			}
		default:
			for _, r := range slices.Backward(f.rule.parts) {
				f.below = m.push(r, f.below)
			}
			todo = append(todo, f.below)
		}
		seen[s] = true
	}
	slices.Sort(done)
	return done
}

func (m *machine) state(stacks []stack) *State {
	if stacks = m.unfold(stacks); len(stacks) == 0 {
		return nil
	}
	var name []byte
	for _, s := range stacks {
		name = binary.LittleEndian.AppendUint32(name, uint32(s))
	}
	if s := m.states[string(name)]; s != nil {
		return s
	}
	s := &State{m: m, stacks: stacks}
	if m.size += 9*len(s.next) + 2*len(name); m.size > maxSize {
		for _, old := range m.states {
			*old = State{m: m, stacks: old.stacks}
		}
		m.states, m.size = map[string]*State{}, 0
	}
	m.states[string(name)] = s
	return s
}

// After returns the state after more text.
func (s *State) After(text string) *State {
	for i := 0; i < len(text) && s != nil; i++ {
		b := text[i]
		if !s.tried[b] {
			var rest []stack
			for _, top := range s.stacks {
				if f := s.m.frames[top]; top != 0 && f.rule.lo <= b && b <= f.rule.hi {
					rest = append(rest, f.below)
				}
			}
			s.next[b], s.tried[b] = s.m.state(rest), true
		}
		s = s.next[b]
	}
	return s
}

// Whole reports whether the text may end here.
func (s *State) Whole() bool { return s != nil && s.stacks[0] == 0 }

// Ended reports whether it must.
func (s *State) Ended() bool { return s.Whole() && len(s.stacks) == 1 }
