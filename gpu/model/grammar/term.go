package grammar

import (
	"encoding/binary"
	"slices"
	"unicode"
	"unicode/utf8"
)

// A term is a regular language. Terms are closed under intersection and complement, and the term that remains after
// a character is its Brzozowski derivative. Equal terms are one object, so they are the states of a lazy DFA.
type term struct {
	kind     termKind
	id       int
	nullable bool // whether the language has the empty text
	text     string
	char     *instruction
	parts    []*term

	edges    []edge // nil until they are needed
	shortest int    // length of the shortest text plus one; zero until it is needed
}

type termKind uint8

const (
	literalTerm termKind = iota
	charTerm
	orTerm
	andTerm
	notTerm
)

// An edge leads to the derivative for a range of characters.
type edge struct {
	lo, hi rune
	to     *term
}

// unbounded is the upper bound of a length or count that has none.
const unbounded = 1 << 30

type lengthQuery struct {
	term     *term
	min, max int
}

type terms struct {
	nothing, everything *term
	literals, composed  map[string]*term
	patterns            map[string]*term
	lengths             map[lengthQuery]bool
}

func (m *machine) initTerms() {
	m.literals, m.composed, m.patterns = map[string]*term{}, map[string]*term{}, map[string]*term{}
	m.lengths = map[lengthQuery]bool{}
	m.nothing, m.everything = m.newTerm(term{kind: orTerm}), m.newTerm(term{kind: andTerm, nullable: true})
}

func (m *machine) newTerm(t term) *term {
	m.retain(160 + 12*len(t.parts))
	t.id = m.newID()
	return &t
}

func (m *machine) literal(text string) *term {
	m.spend(1 + len(text)/64)
	if m.literals[text] == nil {
		m.literals[text] = m.newTerm(term{kind: literalTerm, text: text, nullable: text == ""})
	}
	return m.literals[text]
}

func (m *machine) anyOf(parts ...*term) *term { return m.combine(orTerm, parts) }
func (m *machine) allOf(parts ...*term) *term { return m.combine(andTerm, parts) }

func (m *machine) complement(t *term) *term {
	switch {
	case t == m.nothing:
		return m.everything
	case t == m.everything:
		return m.nothing
	case t.kind == notTerm:
		return t.parts[0]
	}
	return m.intern(notTerm, []*term{t}, !t.nullable)
}

// combine flattens and sorts the parts of a union or intersection, which keeps the number of derivatives finite.
func (m *machine) combine(kind termKind, parts []*term) *term {
	neutral, absorbing := m.nothing, m.everything
	if kind == andTerm {
		neutral, absorbing = absorbing, neutral
	}
	var flat []*term
	for _, t := range parts {
		if t == absorbing {
			return t
		} else if t.kind == kind {
			flat = append(flat, t.parts...)
		} else {
			flat = append(flat, t)
		}
	}
	m.spend(1 + len(flat))
	slices.SortFunc(flat, func(a, b *term) int { return a.id - b.id })
	switch flat = slices.Compact(flat); len(flat) {
	case 0:
		return neutral
	case 1:
		return flat[0]
	}
	decisive := slices.ContainsFunc(flat, func(t *term) bool { return t.nullable == absorbing.nullable })
	return m.intern(kind, flat, decisive == absorbing.nullable)
}

func (m *machine) intern(kind termKind, parts []*term, nullable bool) *term {
	name := []byte{byte(kind)}
	for _, t := range parts {
		name = binary.AppendUvarint(name, uint64(t.id))
	}
	if m.composed[string(name)] == nil {
		m.composed[string(name)] = m.newTerm(term{kind: kind, parts: parts, nullable: nullable})
	}
	return m.composed[string(name)]
}

func (m *machine) derive(t *term, c rune) *term {
	m.enter()
	defer m.leave()
	switch t.kind {
	case literalTerm:
		if first, size := utf8.DecodeRuneInString(t.text); size > 0 && first == c {
			return m.literal(t.text[size:])
		}
	case charTerm:
		// The ranges are pairs of bounds, so an odd index lies within one.
		if i, found := slices.BinarySearch(t.char.ranges, c); found || i%2 == 1 {
			return m.expand(t.char.next, false)
		}
	case notTerm:
		return m.complement(m.derive(t.parts[0], c))
	default:
		var parts []*term
		for _, part := range t.parts {
			if d := m.derive(part, c); d != m.nothing || t.kind == andTerm {
				parts = append(parts, d)
			}
		}
		return m.combine(t.kind, parts)
	}
	return m.nothing
}

// boundaries appends the characters at which the derivative of t can change.
func (m *machine) boundaries(all []rune, t *term) []rune {
	m.enter()
	defer m.leave()
	if first, size := utf8.DecodeRuneInString(t.text); size > 0 {
		return append(all, first, first+1)
	} else if t.kind == charTerm {
		m.spend(len(t.char.ranges) / 4)
		for i, c := range t.char.ranges {
			all = append(all, c+rune(i%2))
		}
	}
	for _, part := range t.parts {
		all = m.boundaries(all, part)
	}
	return all
}

func (m *machine) edgesOf(t *term) []edge {
	if t.edges != nil {
		return t.edges
	}
	bounds := m.boundaries([]rune{0, unicode.MaxRune + 1}, t)
	slices.Sort(bounds)
	bounds, edges := slices.Compact(bounds), []edge{}
	for i, lo := range bounds[:len(bounds)-1] {
		if to := m.derive(t, lo); to != m.nothing {
			edges = append(edges, edge{lo, bounds[i+1] - 1, to})
		}
	}
	m.retain(16 * len(edges))
	t.edges = edges
	return edges
}

func (m *machine) matches(t *term, text string) bool {
	for _, c := range text {
		t = m.derive(t, c)
	}
	return t.nullable
}

// shortest returns the length of the shortest text of t, or more than unbounded if it has none.
func (m *machine) shortest(t *term) int {
	if t.kind == literalTerm {
		return utf8.RuneCountInString(t.text)
	} else if t.shortest > 0 {
		return t.shortest - 1
	}
	// Terms whose distance is known end the breadth-first search early.
	best, seen := unbounded+1, map[*term]bool{t: true}
	for level, distance := []*term{t}, 0; len(level) > 0 && distance < best; distance++ {
		var next []*term
		for _, from := range level {
			if from.nullable {
				best = distance
				break
			} else if from.kind == literalTerm || from.shortest > 0 {
				best = min(best, distance+m.shortest(from))
				continue
			}
			m.spend(2 + len(m.edgesOf(from))/4)
			for _, e := range from.edges {
				if !seen[e.to] {
					seen[e.to], next = true, append(next, e.to)
				}
			}
		}
		level = next
	}
	t.shortest = best + 1
	return best
}

// hasLength reports whether t has a text of between lo and hi characters.
func (m *machine) hasLength(t *term, lo, hi int) bool {
	switch {
	case lo > hi || hi < 0:
		return false
	case t == m.everything:
		return true
	case m.shortest(t) > hi || m.shortest(t) >= lo:
		return m.shortest(t) <= hi
	}
	query := lengthQuery{t, lo, hi}
	found, known := m.lengths[query]
	if !known {
		m.enter()
		found = slices.ContainsFunc(m.edgesOf(t), func(e edge) bool { return m.hasLength(e.to, lo-1, less(hi, 1)) })
		m.leave()
		m.retain(48)
		m.lengths[query] = found
	}
	return found
}

// less subtracts n from an upper bound.
func less(bound, n int) int {
	if bound == unbounded {
		return bound
	}
	return bound - n
}
