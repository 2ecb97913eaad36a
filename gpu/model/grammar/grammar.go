// Package grammar implements constrained decoding: it tests whether a text is a prefix of a JSON value that matches a
// schema.
//
// The grammar runs as a pushdown automaton whose states are built lazily and cache their transitions, so testing a
// whole vocabulary costs one lookup per byte. The states of one schema are not safe for concurrent use.
package grammar

import (
	"encoding/binary"
	"slices"
)

// A rule is a byte range, a sequence of rules, or a choice between rules. Rules may be recursive.
type rule struct {
	lo, hi byte // byte range; hi is zero for sequences and choices
	choice bool
	parts  []*rule
}

func byteRange(lo, hi byte) *rule   { return &rule{lo: lo, hi: hi} }
func seq(parts ...*rule) *rule      { return &rule{parts: parts} }
func either(parts ...*rule) *rule   { return &rule{choice: true, parts: parts} }
func optional(parts ...*rule) *rule { return either(seq(), seq(parts...)) }
func oneOf(bytes string) *rule      { return either(literal(bytes).parts...) }

func literal(s string) *rule {
	r := seq()
	for _, b := range []byte(s) {
		r.parts = append(r.parts, byteRange(b, b))
	}
	return r
}

// repeat matches r between minCount and maxCount times. A negative maxCount means no upper bound.
func repeat(r *rule, minCount, maxCount int) *rule {
	rest := seq()
	if maxCount < 0 {
		*rest = *optional(r, rest)
	}
	for range maxCount - minCount {
		rest = optional(r, rest)
	}
	return seq(append(slices.Repeat([]*rule{r}, minCount), rest)...)
}

// A stack is the list of rules that remain to be matched, as the index of its top frame. Zero is the empty stack.
type stack uint32

type frame struct {
	rule  *rule
	below stack
}

// These limits bound the cost of an ambiguous or recursive schema. When a limit is reached, the grammar may reject
// valid text, but it never accepts invalid text.
const (
	maxVisits = 1 << 13 // stacks expanded in one transition
	maxFrames = 1 << 17
	maxSize   = 8 << 20 // bytes of cached states
)

type machine struct {
	frames []frame
	stacks map[frame]stack
	states map[string]*State
	size   int
}

// A State is the set of continuations that are valid after some text. A nil State means that the text is invalid.
type State struct {
	m      *machine
	stacks []stack // sorted; each is empty or has a byte range on top
	cached [256]bool
	next   [256]*State
}

func initialState(r *rule) *State {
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

// expand replaces rules with their parts until every stack is empty or has a byte range on top.
func (m *machine) expand(todo []stack) (done []stack) {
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
	if stacks = m.expand(stacks); len(stacks) == 0 {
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

// After returns the state after consuming text.
func (s *State) After(text string) *State {
	for i := 0; i < len(text) && s != nil; i++ {
		b := text[i]
		if !s.cached[b] {
			var rest []stack
			for _, top := range s.stacks {
				if f := s.m.frames[top]; top != 0 && f.rule.lo <= b && b <= f.rule.hi {
					rest = append(rest, f.below)
				}
			}
			s.next[b], s.cached[b] = s.m.state(rest), true
		}
		s = s.next[b]
	}
	return s
}

// Accepting reports whether the text so far is a complete value.
func (s *State) Accepting() bool { return s != nil && s.stacks[0] == 0 }

// Ended reports whether the text is complete and nothing more can follow.
func (s *State) Ended() bool { return s.Accepting() && len(s.stacks) == 1 }
