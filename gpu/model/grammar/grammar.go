// Package grammar implements constrained decoding: it tests whether a text is a prefix of a JSON value that matches a
// schema.
//
// A schema is normalised to a union of shapes, each of one JSON type, and a nondeterministic pushdown automaton
// follows the text through them. Its states are built lazily and cache their transitions, so testing a whole
// vocabulary costs about one lookup per byte. Time and memory are limited for each grammar. The states of one grammar
// are not safe for concurrent use.
package grammar

import (
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
)

const (
	// Work is limited by a token bucket, so that one request cannot slow the others in its batch for long.
	maxWork, workPerToken = 2 << 20, 200 << 10

	maxRetained     = 16 << 20 // bytes of compiled schema, which grows lazily
	maxCached       = 4 << 20  // bytes of cached states
	maxRecursion    = 2500
	maxAlternatives = 1024 // shapes of one schema, and threads of one state
)

var errTooComplex = errors.New("the schema is too large or too complex; simplify it")

// A Step is one part of an output: a JSON value that matches Schema, or else a text that matches all of the regular
// expression Pattern, or else Text.
type Step struct {
	Schema  json.RawMessage `json:"schema,omitempty"`
	Pattern string          `json:"pattern,omitempty"`
	Text    string          `json:"text,omitempty"`
	// Next lists the indexes of the steps that may follow, and End if the output may end here.
	Next []int `json:"next"`
}

// End stands for the end of the output in Step.Next.
const End = -1

// A machine holds everything that the states of one grammar share.
type machine struct {
	terms
	nodes
	steps       []compiledStep
	unsupported map[string]bool
	// The open field is set by the keyword x-open. It admits every valid instance, instead of only those that have
	// the declared properties in their order.
	open bool

	stacks   map[frame]*stack
	states   map[string]*State
	rejected State // marks a cached transition that is invalid

	lastID                        int
	work, retained, cached, depth int
	err                           error
}

type compiledStep struct {
	value *node
	text  *term // nil if the step is a JSON value
	next  []int
}

// A failure is the panic value that abandons a grammar.
type failure struct{ error }

func fail(format string, args ...any) { panic(failure{fmt.Errorf(format, args...)}) }

func (m *machine) catch() {
	switch p := recover().(type) {
	case nil:
	case failure:
		m.err = fmt.Errorf("JSON schema: %w", p.error)
	default:
		panic(p)
	}
}

func (m *machine) spend(work int) {
	if m.work += work; m.work > maxWork || m.retained > maxRetained || m.depth > maxRecursion {
		panic(failure{errTooComplex})
	}
}

func (m *machine) retain(bytes int) {
	m.retained += bytes
	m.spend(1 + bytes/32)
}

func (m *machine) enter() { m.depth++; m.spend(1) }
func (m *machine) leave() { m.depth-- }

func (m *machine) newID() int { m.lastID++; return m.lastID }

// Compile returns the initial grammar state for a JSON Schema. Unless the schema has "x-open": true, objects have
// their properties in the declared order, and undeclared ones only where the schema asks for them. State.Unsupported
// lists the keywords that are not enforced.
func Compile(jsonSchema []byte) (*State, error) {
	if len(jsonSchema) == 0 {
		jsonSchema = []byte("true")
	}
	return CompileSteps([]Step{{Pattern: " ?", Next: []int{1}}, {Schema: jsonSchema, Next: []int{End}}})
}

// CompileSteps returns the initial state for an output that begins with the first step.
func CompileSteps(steps []Step) (s *State, err error) {
	m := &machine{unsupported: map[string]bool{}, stacks: map[frame]*stack{}, states: map[string]*State{}}
	defer func() { err = m.err }()
	defer m.catch()
	m.initTerms()
	m.initNodes()
	for _, step := range steps {
		if slices.ContainsFunc(step.Next, func(i int) bool { return i < End || i >= len(steps) }) {
			fail("a step is followed by one that does not exist")
		}
		m.steps = append(m.steps, m.compileStep(step))
	}
	var t transition
	t.machine = m
	if len(steps) > 0 {
		t.beginSteps([]int{0}, map[int]bool{})
	}
	if s = m.state(t.threads); s == nil {
		fail("no text matches")
	}
	return s, nil
}

func (m *machine) compileStep(step Step) compiledStep {
	c := compiledStep{next: step.Next}
	switch {
	case len(step.Schema) > 0:
		if c.value = m.compileSchema(step.Schema); !m.satisfiable(c.value) {
			fail("no value matches the schema")
		}
	case step.Pattern != "":
		var err error
		if c.text, err = m.pattern("^(?:" + step.Pattern + ")$"); err != nil {
			fail("pattern %.80q: %.200v", step.Pattern, err)
		}
	default:
		c.text = m.literal(step.Text)
	}
	return c
}

// A State is the set of continuations that are valid after some text. A nil State means that the text is invalid.
type State struct {
	m       *machine
	threads []thread
	next    *[256]*State
}

// state returns the one State that has the given threads, or nil if there are none.
func (m *machine) state(threads []thread) *State {
	if len(threads) == 0 {
		return nil
	}
	slices.SortFunc(threads, compareThreads)
	if threads = slices.Compact(threads); len(threads) > maxAlternatives {
		panic(failure{errTooComplex})
	}
	var name []byte
	for _, t := range threads {
		name = binary.AppendUvarint(binary.AppendUvarint(name, uint64(t.id())), uint64(len(t.recorded)))
		name = append(name, t.recorded...)
	}
	m.spend(8 + len(name)/32)
	if s := m.states[string(name)]; s != nil {
		return s
	}
	if m.cached += 128 + 2*len(name) + 32*len(threads); m.cached > maxCached {
		for _, old := range m.states {
			old.next = nil
		}
		m.states, m.stacks, m.cached = map[string]*State{}, map[frame]*stack{}, 0
	}
	s := &State{m: m, threads: threads}
	m.states[string(name)] = s
	return s
}

// After returns the state after consuming text.
func (s *State) After(text string) *State {
	if s != nil {
		s.m.work = max(s.m.work-workPerToken, 0)
	}
	return s.after(text)
}

func (s *State) after(text string) *State {
	for i := 0; i < len(text) && s != nil; i++ {
		if s.next == nil || s.next[text[i]] == nil {
			s = s.compute(text[i])
		} else if s = s.next[text[i]]; s.m == nil {
			return nil
		}
	}
	return s
}

func (s *State) compute(b byte) *State {
	m := s.m
	if m.err != nil {
		return nil
	}
	defer m.catch()
	t := transition{machine: m}
	for _, from := range s.threads {
		t.advance(from, b)
	}
	next := m.state(t.threads)
	if s.next == nil {
		s.next, m.cached = new([256]*State), m.cached+2048
	}
	s.next[b] = next
	if next == nil {
		s.next[b] = &m.rejected
	}
	return next
}

// Allowed reports for each piece of text whether it may come next. It is much faster than After for a vocabulary.
func (s *State) Allowed(pieces []string) (allowed []bool) {
	allowed = make([]bool, len(pieces))
	if s = s.After(""); s == nil {
		return allowed
	}
	defer s.m.catch()
	// Recording the text of a key or of a unique item makes a new state for every prefix of every piece. A piece that
	// cannot end the string is therefore tested without recording.
	threads := slices.Clone(s.threads)
	for i, t := range threads {
		if t.recorded != "" && t.top.kind == inString {
			threads[i].recorded = notRecorded
		}
	}
	withinString := s.m.state(threads)
	for i, piece := range pieces {
		from := s
		if withinString != s && strings.IndexByte(piece, '"') < 0 {
			from = withinString
		}
		allowed[i] = piece != "" && from.after(piece) != nil
	}
	return allowed
}

// Accepting reports whether the text so far is a complete value.
func (s *State) Accepting() bool { return s != nil && s.threads[0].top == nil }

// Ended reports whether the text is complete and nothing more can follow.
func (s *State) Ended() bool { return s.Accepting() && len(s.threads) == 1 }

// Err returns an error once the grammar has exceeded a limit. From then on, it may reject valid text.
func (s *State) Err() error { return s.m.err }

// Unsupported returns the sorted keywords of the schema that the grammar does not enforce exactly.
func (s *State) Unsupported() []string { return slices.Sorted(maps.Keys(s.m.unsupported)) }
