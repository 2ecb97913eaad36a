package grammar

import (
	"encoding/binary"
	"slices"
)

type jsonType uint8

const (
	nullType jsonType = iota
	trueType
	falseType
	numberType
	stringType
	arrayType
	objectType
)

// A shape is a set of values of one type, given by constraints that all hold.
type shape struct {
	typ      jsonType
	min, max int // characters, items or properties
	numbers
	text *term

	prefix []*node
	items  *node
	unique bool

	names, required []string // names has every declared or required property, in order
	rules           []*memberRule
	keys            *node

	// These fields record what the schema's author evidently wants. Unless the grammar is open, it leaves out values
	// of an implied type, and undeclared items or properties if the schema declares some and is not extensible.
	implied, declares, extensible bool

	satisfiable bool // true once a value is known to exist
}

// A memberRule holds the keywords of one schema that together give the schema of a property.
type memberRule struct {
	properties map[string]*node
	patterns   []patternRule
	additional *node
}

type patternRule struct {
	names *term
	value *node
}

// A node is a schema whose shapes are computed when they are first needed, because schemas may be recursive.
type node struct {
	compute func() []*shape // nil once the shapes are known
	shapes  []*shape
	atoms   []int // IDs of the nodes that this one is the intersection of
	negated *node

	computing, testing, empty bool
}

type nodes struct {
	always, never *node
	intersections map[string]*node
	negations     []*node // to be normalised before compilation ends
	// The cycles field counts how often a computation has needed its own result. Such a result is not cached.
	cycles int
}

func (m *machine) initNodes() {
	m.always, m.never, m.intersections = m.newNode(nil), m.newNode(nil), map[string]*node{}
	m.always.negated, m.never.negated = m.never, m.always
	for typ := range objectType + 1 {
		m.always.shapes = append(m.always.shapes, m.newShape(typ))
	}
}

func (m *machine) newNode(compute func() []*shape) *node {
	m.retain(128)
	return &node{compute: compute, atoms: []int{m.newID()}}
}

func (m *machine) newShape(typ jsonType) *shape {
	m.retain(256)
	return &shape{typ: typ, max: unbounded, text: m.everything, items: m.always, keys: m.always}
}

func (m *machine) requiring(names ...string) *shape {
	s := m.newShape(objectType)
	s.names = merged(names)
	s.required = s.names
	return s
}

func (m *machine) withProperty(s *shape, name string, value *node) *shape {
	s.names, s.rules = []string{name}, []*memberRule{{properties: map[string]*node{name: value}, additional: m.always}}
	return s
}

func (m *machine) shapes(n *node) []*shape {
	if n.compute == nil {
		return n.shapes
	} else if n.computing {
		m.cycles++
		return nil
	}
	m.enter()
	defer m.leave()
	cycles := m.cycles
	n.computing = true
	shapes := n.compute()
	n.computing = false
	if len(shapes) > maxAlternatives {
		panic(failure{errTooComplex})
	}
	if m.cycles == cycles {
		n.compute, n.shapes = nil, shapes
	}
	return shapes
}

func (m *machine) union(choices ...*node) (all []*shape) {
	for _, n := range choices {
		shapes := m.shapes(n)
		m.retain(8 * len(shapes))
		all = append(all, shapes...)
	}
	return all
}

func (m *machine) and(a, b *node) *node {
	if a == m.always || b == m.never || a == b {
		return b
	} else if b == m.always || a == m.never {
		return a
	}
	atoms := slices.Concat(a.atoms, b.atoms)
	slices.Sort(atoms)
	atoms = slices.Compact(atoms)
	var name []byte
	for _, id := range atoms {
		name = binary.AppendUvarint(name, uint64(id))
	}
	m.spend(len(atoms))
	if m.intersections[string(name)] == nil {
		n := m.newNode(func() []*shape { return m.intersect(m.shapes(a), m.shapes(b)) })
		m.retain(12 * len(atoms))
		n.atoms, m.intersections[string(name)] = atoms, n
	}
	return m.intersections[string(name)]
}

func (m *machine) intersect(left, right []*shape) (both []*shape) {
	m.spend(len(left) * len(right) / 4)
	for _, a := range left {
		for _, b := range right {
			if a.typ != b.typ {
				continue
			}
			if s := m.merge(a, b); !m.plainlyEmpty(s) {
				both = append(both, s)
			}
		}
	}
	m.retain(8 * len(both))
	return both
}

// merged returns the names of the lists in order, without repetitions.
func merged(lists ...[]string) (all []string) {
	seen := map[string]bool{}
	for _, name := range slices.Concat(lists...) {
		if !seen[name] {
			all, seen[name] = append(all, name), true
		}
	}
	return all
}

func (m *machine) merge(a, b *shape) *shape {
	if a == m.always.shapes[a.typ] {
		return b
	} else if b == m.always.shapes[a.typ] {
		return a
	}
	s := m.newShape(a.typ)
	s.min, s.max = max(a.min, b.min), min(a.max, b.max)
	s.numbers, s.text = a.intersect(b.numbers), m.allOf(a.text, b.text)
	for i := range max(len(a.prefix), len(b.prefix)) {
		s.prefix = append(s.prefix, m.and(a.item(i), b.item(i)))
	}
	s.items, s.unique, s.keys = m.and(a.items, b.items), a.unique || b.unique, m.and(a.keys, b.keys)
	s.names, s.required = merged(a.names, b.names), merged(a.required, b.required)
	s.rules = slices.Concat(a.rules, b.rules)
	s.implied, s.declares, s.extensible = a.implied || b.implied, a.declares || b.declares, a.extensible || b.extensible
	m.retain(32*len(s.names) + 8*(len(s.rules)+len(s.prefix)+len(s.except)+len(s.notSteps)))
	return s
}

func (s *shape) item(i int) *node {
	if i < len(s.prefix) {
		return s.prefix[i]
	}
	return s.items
}

// member returns the schema of the property with the given name.
func (m *machine) member(s *shape, name string) *node {
	value := m.always
	for _, rule := range s.rules {
		m.spend(1)
		declared, matched := rule.properties[name]
		if matched {
			value = m.and(value, declared)
		}
		for _, p := range rule.patterns {
			if m.matches(p.names, name) {
				value, matched = m.and(value, p.value), true
			}
		}
		if !matched {
			value = m.and(value, rule.additional)
		}
	}
	return value
}

// plainlyEmpty reports whether a shape has no value, as far as that shows without normalising other schemas.
func (m *machine) plainlyEmpty(s *shape) bool {
	switch s.typ {
	case numberType:
		return !m.hasAnyNumber(s.numbers)
	case stringType:
		return !m.hasLength(s.text, s.min, s.max)
	}
	return max(s.min, len(s.required)) > s.max ||
		slices.ContainsFunc(s.required, func(name string) bool { return m.member(s, name) == m.never })
}

// satisfiable reports whether some finite value matches a schema.
func (m *machine) satisfiable(n *node) bool {
	if n.testing {
		m.cycles++
	}
	if n.testing || n.empty {
		return false
	}
	m.enter()
	defer m.leave()
	cycles := m.cycles
	n.testing = true
	found := slices.ContainsFunc(m.shapes(n), m.hasValue)
	n.testing, n.empty = false, !found && m.cycles == cycles
	return found
}

func (m *machine) hasValue(s *shape) bool {
	if s.satisfiable {
		return true
	}
	for i := 0; s.typ == arrayType && i < min(s.min, len(s.prefix)+1); i++ {
		if !m.satisfiable(s.item(i)) {
			return false
		}
	}
	forbidden := func(name string) bool { return !m.allowsProperty(s, name) }
	if slices.ContainsFunc(s.required, forbidden) {
		return false
	}
	if s.typ == objectType && s.min > len(s.required) && len(m.undeclaredKeys(s, nil)) == 0 &&
		len(slices.DeleteFunc(slices.Clone(s.names), forbidden)) < s.min {
		return false
	}
	s.satisfiable = true
	return true
}

func (m *machine) allowsProperty(s *shape, name string) bool {
	n := len([]rune(name))
	return m.satisfiable(m.member(s, name)) && slices.ContainsFunc(m.shapes(s.keys), func(key *shape) bool {
		return key.typ == stringType && key.min <= n && n <= key.max &&
			(key.text == m.everything || m.matches(key.text, name))
	})
}

// not returns the complement of a schema. If some of it cannot be expressed, it records the keyword that needs it.
func (m *machine) not(n *node, keyword string) *node {
	if n.negated != nil {
		return n.negated
	}
	n.negated = m.newNode(func() []*shape {
		rest := m.always.shapes
		for _, s := range m.shapes(n) {
			others := slices.Delete(slices.Clone(m.always.shapes), int(s.typ), int(s.typ)+1)
			rest = m.intersect(rest, append(others, m.violations(s, keyword)...))
		}
		return rest
	})
	n.negated.negated, m.negations = n, append(m.negations, n.negated)
	return n.negated
}

// violations returns shapes whose union holds the values of the type of s that are not in s.
func (m *machine) violations(s *shape, keyword string) (all []*shape) {
	add := func() *shape { all = append(all, m.newShape(s.typ)); return all[len(all)-1] }
	if s.min > 0 {
		add().max = s.min - 1
	}
	if s.max < unbounded {
		add().min = s.max + 1
	}
	if s.text != m.everything {
		add().text = m.complement(s.text)
	}
	for _, n := range s.numbers.violations() {
		add().numbers = n
	}
	for i, item := range s.prefix {
		v := add()
		m.retain(8 * i)
		v.min, v.prefix = i+1, append(slices.Repeat([]*node{m.always}, i), m.not(item, keyword))
	}
	for _, name := range s.required {
		m.withProperty(add(), name, m.never)
	}
	for _, name := range s.names {
		m.withProperty(add(), name, m.not(m.member(s, name), keyword)).required = []string{name}
	}
	if s.unique || s.items != m.always || s.keys != m.always || slices.ContainsFunc(s.rules, func(r *memberRule) bool {
		return r.additional != m.always || len(r.patterns) > 0
	}) {
		m.unsupported[keyword+" over items, uniqueItems or undeclared properties"] = true
	}
	return slices.DeleteFunc(all, m.plainlyEmpty)
}
