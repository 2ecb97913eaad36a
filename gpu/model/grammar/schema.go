package grammar

import (
	"encoding/json"
	"fmt"
	"slices"
)

// normalise returns the shapes of the values that a schema allows.
func (m *machine) normalise(d *document, o *object) []*shape {
	shapes := m.ownShapes(o)
	restrict := func(by []*shape) { shapes = m.intersect(shapes, by) }
	if ref, ok := o.keyword[string]("$ref"); ok {
		restrict(m.shapes(m.reference(d, o, ref)))
	}
	if o.has("const") {
		restrict(m.constants(o.values["const"]))
	}
	if values, ok := o.keyword[[]any]("enum"); ok {
		restrict(m.constants(values...))
	}
	for _, part := range m.subschemas(o, "allOf") {
		restrict(m.shapes(part))
	}
	if o.has("anyOf") {
		restrict(m.union(m.subschemas(o, "anyOf")...))
	}
	// OpenAPI's discriminator names a property that tells the choices apart, although it may have a default.
	if tag, ok := o.members("discriminator").values["propertyName"].(string); ok && o.has("oneOf") {
		restrict(m.union(m.subschemas(o, "oneOf")...))
		restrict(m.forObjects(m.requiring(tag)))
	} else if o.has("oneOf") {
		restrict(m.exactlyOne(m.subschemas(o, "oneOf")))
	}
	if o.has("not") {
		restrict(m.shapes(m.not(m.subschema(o, "not"), "not")))
	}
	condition := m.subschema(o, "if")
	if o.has("if") && (o.has("then") || o.has("else")) {
		otherwise := m.and(m.not(condition, "if"), m.subschema(o, "else"))
		restrict(m.union(m.and(condition, m.subschema(o, "then")), otherwise))
	}
	for _, name := range []string{"dependentRequired", "dependentSchemas", "dependencies"} {
		dependencies := o.members(name)
		for _, trigger := range dependencies.names {
			present := []*shape{m.requiring(trigger)}
			if names, ok := dependencies.values[trigger].([]any); ok {
				present[0] = m.requiring(append(textsOf(names, name), trigger)...)
			} else {
				present = m.intersect(present, m.shapes(m.nodeOf(dependencies.values[trigger])))
			}
			restrict(m.forObjects(append(present, m.withProperty(m.newShape(objectType), trigger, m.never))...))
		}
	}
	return shapes
}

func (m *machine) subschemas(o *object, name string) (nodes []*node) {
	list, _ := o.keyword[[]any](name)
	for _, schema := range list {
		nodes = append(nodes, m.nodeOf(schema))
	}
	return nodes
}

// forObjects returns the given objects and all values of the other types.
func (m *machine) forObjects(objects ...*shape) []*shape {
	return slices.Concat(m.shapes(m.always)[:objectType], objects)
}

var typesByName = map[string][]jsonType{
	"null": {nullType}, "boolean": {trueType, falseType}, "integer": {numberType}, "number": {numberType},
	"string": {stringType}, "array": {arrayType}, "object": {objectType},
}

// ownShapes applies the keywords that constrain a single type.
func (m *machine) ownShapes(o *object) (shapes []*shape) {
	names := []string{"null", "boolean", "number", "string", "array", "object"}
	if name, ok := o.values["type"].(string); ok {
		names = []string{name}
	} else if list, ok := o.keyword[[]any]("type"); ok {
		names = textsOf(list, "type")
	} else if !slices.ContainsFunc(o.names, constrainsOneType) {
		return m.shapes(m.always)
	}
	for _, name := range names {
		if typesByName[name] == nil {
			fail("unknown type %.40q", name)
		}
		for _, typ := range typesByName[name] {
			s := m.newShape(typ)
			s.implied = typ != objectType && o.has("properties") && !o.has("type")
			switch typ {
			case numberType:
				s.numbers = numbersOf(o, name == "integer")
			case stringType:
				m.constrainString(s, o)
			case arrayType:
				m.constrainArray(s, o)
			case objectType:
				m.constrainObject(s, o)
			}
			if !m.plainlyEmpty(s) {
				shapes = append(shapes, s)
			}
		}
	}
	return shapes
}

func constrainsOneType(name string) bool {
	switch name {
	case "minimum", "maximum", "exclusiveMinimum", "exclusiveMaximum", "multipleOf", "minLength", "maxLength",
		"pattern", "format", "items", "prefixItems", "minItems", "maxItems", "uniqueItems", "properties", "required",
		"patternProperties", "additionalProperties", "propertyNames", "minProperties", "maxProperties":
		return true
	}
	return false
}

func numbersOf(o *object, integer bool) (n numbers) {
	if integer {
		n.step = pow10(fractionDigits)
	}
	// In draft 4, exclusiveMinimum and exclusiveMaximum are booleans that modify the other two keywords.
	if v, ok := o.keyword[json.Number]("minimum"); ok {
		n.lo = bound(v, 1, o.values["exclusiveMinimum"] == true)
	}
	if v, ok := o.keyword[json.Number]("maximum"); ok {
		n.hi = bound(v, -1, o.values["exclusiveMaximum"] == true)
	}
	if v, ok := o.values["exclusiveMinimum"].(json.Number); ok {
		n.lo = larger(n.lo, bound(v, 1, true))
	}
	if v, ok := o.values["exclusiveMaximum"].(json.Number); ok {
		n.hi = smaller(n.hi, bound(v, -1, true))
	}
	if v, ok := o.keyword[json.Number]("multipleOf"); ok {
		if scaled(v).Sign() <= 0 {
			fail("multipleOf must be positive")
		}
		n = n.intersect(numbers{step: scaled(v).Num()})
	}
	return n
}

// supportedPattern returns the term of a pattern, or records that the keyword cannot be enforced.
func (m *machine) supportedPattern(name, source string) (*term, bool) {
	t, err := m.pattern(source)
	if err != nil {
		m.unsupported[fmt.Sprintf("%s %.60q", name, source)] = true
		return m.everything, false
	}
	return t, true
}

func (m *machine) constrainString(s *shape, o *object) {
	s.min, s.max = o.count("minLength", 0), o.count("maxLength", unbounded)
	source, hasPattern := o.keyword[string]("pattern")
	if hasPattern {
		s.text, _ = m.supportedPattern("pattern", source)
	}
	parts, _ := o.keyword[[]any]("allOf")
	hasPattern = hasPattern || slices.ContainsFunc(parts, func(part any) bool {
		o, ok := part.(*object)
		return ok && o.has("pattern")
	})
	// zod spells out each format as a pattern. It names formats of its own, and its "time" has no offset.
	switch format, hasFormat := o.keyword[string]("format"); {
	case formats[format] != "":
		t, _ := m.supportedPattern("format", "^(?:"+formats[format]+")$")
		if both := m.allOf(s.text, t); !hasPattern || m.hasLength(both, s.min, s.max) {
			s.text = both
		}
	case hasFormat && !hasPattern && !slices.Contains(anyString, format):
		m.unsupported[fmt.Sprintf("format %.40q", format)] = true
	}
}

func (m *machine) constrainArray(s *shape, o *object) {
	s.min, s.max = o.count("minItems", 0), o.count("maxItems", unbounded)
	s.unique, _ = o.keyword[bool]("uniqueItems")
	prefix, rest := "prefixItems", "items"
	if _, isTuple := o.values["items"].([]any); isTuple { // This is the spelling before draft 2020-12.
		prefix, rest = "items", "additionalItems"
	}
	s.prefix, s.items = m.subschemas(o, prefix), m.subschema(o, rest)
	s.declares, s.extensible = len(s.prefix) > 0, o.has(rest)
	if s.items == m.never {
		s.items, s.max = m.always, min(s.max, len(s.prefix))
	}
}

func (m *machine) constrainObject(s *shape, o *object) {
	s.min, s.max = o.count("minProperties", 0), o.count("maxProperties", unbounded)
	properties, patterns := o.members("properties"), o.members("patternProperties")
	rule := &memberRule{properties: map[string]*node{}, additional: m.subschema(o, "additionalProperties")}
	for _, name := range properties.names {
		rule.properties[name] = m.nodeOf(properties.values[name])
	}
	for _, source := range patterns.names {
		if t, ok := m.supportedPattern("patternProperties", source); ok {
			rule.patterns = append(rule.patterns, patternRule{t, m.nodeOf(patterns.values[source])})
		}
	}
	required, _ := o.keyword[[]any]("required")
	s.required = merged(textsOf(required, "required"))
	s.names, s.rules = merged(properties.names, s.required), []*memberRule{rule}
	s.keys = m.subschema(o, "propertyNames")
	s.declares = o.has("properties") || len(s.required) > 0
	s.extensible = o.has("additionalProperties") || o.has("patternProperties")
}

// constants returns the shapes of exactly the given values.
func (m *machine) constants(values ...any) (shapes []*shape) {
	var texts []*term
	for _, v := range values {
		if text, ok := v.(string); ok {
			texts = append(texts, m.literal(text))
		} else if s := m.constant(v); !m.plainlyEmpty(s) {
			shapes = append(shapes, s)
		}
	}
	if len(texts) > 0 {
		s := m.newShape(stringType)
		s.text, shapes = m.anyOf(texts...), append(shapes, s)
	}
	return shapes
}

func (m *machine) constantNode(v any) *node {
	return m.newNode(func() []*shape { return m.constants(v) })
}

func (m *machine) constant(v any) (s *shape) {
	switch v := v.(type) {
	case bool:
		if v {
			return m.newShape(trueType)
		}
		return m.newShape(falseType)
	case json.Number:
		s = m.newShape(numberType)
		s.lo, s.hi = bound(v, 1, false), bound(v, -1, false)
		if divides(pow10(fractionDigits), s.lo) {
			s.step = pow10(fractionDigits)
		}
	case []any:
		s = m.newShape(arrayType)
		for _, item := range v {
			s.prefix = append(s.prefix, m.constantNode(item))
		}
		s.min, s.max = len(v), len(v)
	case *object:
		s = m.requiring(v.names...)
		rule := &memberRule{properties: map[string]*node{}, additional: m.always}
		for _, name := range v.names {
			rule.properties[name] = m.constantNode(v.values[name])
		}
		s.rules, s.max = []*memberRule{rule}, len(v.names)
	default:
		s = m.newShape(nullType)
	}
	return s
}

// exactlyOne implements oneOf. It negates only the choices that overlap, which those of a tagged union do not.
func (m *machine) exactlyOne(choices []*node) (all []*shape) {
	exclusive := slices.Clone(choices)
	for i, a := range choices {
		for j, b := range choices[:i] {
			if !m.disjoint(a, b, 2) {
				exclusive[i] = m.and(exclusive[i], m.not(b, "oneOf"))
				exclusive[j] = m.and(exclusive[j], m.not(a, "oneOf"))
			}
		}
	}
	return m.union(exclusive...)
}

// disjoint reports whether it is evident, within the given depth of properties, that no value matches both nodes.
func (m *machine) disjoint(a, b *node, depth int) bool {
	cycles := m.cycles
	left, right := m.shapes(a), m.shapes(b)
	if m.cycles != cycles { // One of the schemas is still being normalised.
		m.cycles = cycles
		return false
	}
	for _, x := range left {
		for _, y := range right {
			differs := func(name string) bool { return m.disjoint(m.member(x, name), m.member(y, name), depth-1) }
			m.spend(1)
			if x.typ != y.typ ||
				depth > 0 && (slices.ContainsFunc(x.required, differs) || slices.ContainsFunc(y.required, differs)) {
				continue
			}
			if !m.plainlyEmpty(m.merge(x, y)) {
				return false
			}
		}
	}
	return true
}
