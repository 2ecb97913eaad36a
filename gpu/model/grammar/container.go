package grammar

import (
	"encoding/json"
	"maps"
	"slices"
	"strconv"
	"strings"
)

// Whitespace is one space, or a newline with an indentation of up to maxIndent. It is bounded because a model might
// otherwise never end it.
const (
	noSpace = iota
	afterSpace
	afterNewline
	maxIndent = 20
)

func nextSpaces(spaces int, b byte) (next int, ok bool) {
	switch {
	case spaces == noSpace && b == ' ':
		return afterSpace, true
	case spaces == noSpace && b == '\n':
		return afterNewline, true
	}
	return spaces + 1, spaces >= afterNewline && spaces < afterNewline+maxIndent && (b == ' ' || b == '\t')
}

// punctuation handles a byte between the elements of an array or an object.
func (t *transition) punctuation(f frame, b byte) {
	closing := "]}"[f.shape.typ-arrayType]
	spaces, isSpace := nextSpaces(f.spaces, b)
	switch {
	case f.kind == afterKey:
		f.kind = afterColon
		if b == ':' {
			t.keep(f)
		}
	case f.kind == afterColon && !(isSpace && spaces == afterSpace):
		value := f.value
		f.kind, f.spaces, f.value = afterElement, noSpace, nil
		t.beginValue(value, t.push(f), b)
	case isSpace:
		f.spaces = spaces
		if f.kind != afterElement || t.mayClose(f) {
			t.keep(f)
		}
	case b == closing:
		if f.kind != afterComma && t.mayClose(f) {
			t.endValue(f.below)
		}
	case f.kind == afterElement:
		if b == ',' && f.spaces == noSpace {
			t.comma(f)
		}
	case f.shape.typ == arrayType:
		item := t.nextItem(f)
		f.kind, f.spaces, f.records, f.start = afterElement, noSpace, f.shape.unique, len(t.recorded)-1
		if f.count < max(f.shape.min, len(f.shape.prefix)) || f.shape.max < unbounded {
			f.count++
		}
		t.beginValue(item, t.push(f), b)
	case b == '"':
		keys := t.nextKeys(f)
		f.kind, f.spaces, f.records, f.start = afterKey, noSpace, true, len(t.recorded)-1
		for _, key := range keys {
			t.keep(frame{kind: inString, shape: key.bounds, term: key.text, below: t.push(f)})
		}
	}
}

func (t *transition) comma(f frame) {
	if f.text != "" { // The array has unique items, and the last one was a scalar.
		f.value, f.text = t.and(f.value, t.not(t.constantNode(t.decode([]byte(f.text))), "uniqueItems")), ""
	}
	f.kind = afterComma
	if f.shape.typ == arrayType && t.satisfiable(t.nextItem(f)) ||
		f.shape.typ == objectType && len(t.nextKeys(f)) > 0 {
		t.keep(f)
	}
}

func (m *machine) mayClose(f frame) bool {
	return f.count >= f.shape.min && m.missing(f.shape, m.namesIn(f)) == 0
}

// endValue returns to the frame below a value or a key that has just ended.
func (t *transition) endValue(below *stack) {
	f, text := below.frame, ""
	if f.records {
		text = t.recorded[f.start:]
		t.spend(len(text))
	}
	f.records = false
	f.start = 0
	switch {
	case f.kind == afterStep:
		t.beginSteps(t.steps[f.count].next, map[int]bool{})
		return
	case f.kind == afterKey:
		var name string
		_ = json.Unmarshal([]byte(text), &name) // The automaton has checked the syntax.
		f.value, f.seen, f.count = t.member(f.shape, name), f.seen+strconv.Quote(name)+"\n", f.count+1
		if !t.satisfiable(f.value) {
			return
		}
	case text == "":
	case text[0] == '[' || text[0] == '{':
		// Decoding and encoding sorts the keys and gives each number one spelling.
		var item any
		_ = json.Unmarshal([]byte(text), &item)
		canonical, _ := json.Marshal(item)
		t.spend(len(f.seen) / 32)
		if strings.Contains("\n"+f.seen, "\n"+string(canonical)+"\n") {
			return
		}
		f.seen += string(canonical) + "\n"
	default:
		f.text = text
	}
	t.keep(f)
}

func (m *machine) nextItem(f frame) *node {
	s := f.shape
	if f.count >= s.max || !m.open && s.declares && !s.extensible && f.count >= max(s.min, len(s.prefix)) {
		return m.never
	}
	return m.and(s.item(f.count), f.value)
}

// namesIn returns the names of the properties that an object has so far.
func (m *machine) namesIn(f frame) map[string]bool {
	if f.shape.typ != objectType {
		return nil
	}
	m.spend(f.count + len(f.seen)/32 + len(f.shape.names))
	names := map[string]bool{}
	for line := range strings.Lines(f.seen) {
		name, _ := strconv.Unquote(line[:len(line)-1])
		names[name] = true
	}
	return names
}

func (m *machine) missing(s *shape, seen map[string]bool) (n int) {
	for _, name := range s.required {
		if !seen[name] {
			n++
		}
	}
	return n
}

// A keySet holds the names that are in text and have a length within the bounds.
type keySet struct {
	text   *term
	bounds *shape
}

// nextKeys returns the names that the next property of an object may have.
func (m *machine) nextKeys(f frame) (keys []keySet) {
	s, seen := f.shape, m.namesIn(f)
	missing := m.missing(s, seen)
	hasSpare, ordered := f.count+missing < s.max, !m.open && s.min <= len(s.required)
	required := map[string]bool{}
	for _, name := range s.required {
		required[name] = true
	}
	names := s.names
	for i := 0; ordered && i < len(s.names); i++ {
		if seen[s.names[i]] {
			names = s.names[i+1:]
		}
	}
	var declared []*term
	for _, name := range names {
		if !seen[name] && (hasSpare || required[name]) && m.allowsProperty(s, name) {
			declared = append(declared, m.literal(name))
		}
		if ordered && required[name] {
			break
		}
	}
	if hasSpare && (!ordered || missing == 0 && (s.extensible || !s.declares)) {
		keys = m.undeclaredKeys(s, seen)
	}
	if len(declared) > 0 {
		keys = append(keys, keySet{m.anyOf(declared...), m.always.shapes[stringType]})
	}
	return keys
}

func (m *machine) undeclaredKeys(s *shape, seen map[string]bool) (keys []keySet) {
	var allowed, excluded []*term
	for _, rule := range s.rules {
		var patterns []*term
		for _, p := range rule.patterns {
			patterns = append(patterns, p.names)
			if !m.satisfiable(p.value) {
				excluded = append(excluded, p.names)
			}
		}
		if !m.satisfiable(rule.additional) {
			allowed = append(allowed, m.anyOf(patterns...))
		}
	}
	if slices.Contains(allowed, m.nothing) {
		return nil
	}
	for _, name := range s.names {
		excluded = append(excluded, m.literal(name))
	}
	for _, name := range slices.Sorted(maps.Keys(seen)) {
		excluded = append(excluded, m.literal(name))
	}
	free := m.allOf(append(allowed, m.complement(m.anyOf(excluded...)))...)
	for _, key := range m.shapes(s.keys) {
		if text := m.allOf(free, key.text); key.typ == stringType && m.hasLength(text, key.min, key.max) {
			keys = append(keys, keySet{text, key})
		}
	}
	return keys
}
