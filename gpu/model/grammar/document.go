package grammar

import (
	"bytes"
	"encoding/json"
	"encoding/json/jsontext"
	"net/url"
	"slices"
	"strconv"
	"strings"
)

const maxNesting = 128

// An object is a JSON object that keeps the order of its members. Other values are decoded as by encoding/json.
type object struct {
	names  []string
	values map[string]any
	base   *url.URL // for references, if the object is a schema
	node   *node
}

// decode returns the value of a valid JSON text. Its numbers have the type json.Number, and its objects are *object.
func (m *machine) decode(text []byte) any {
	return m.decodeValue(jsontext.NewDecoder(bytes.NewBuffer(text),
		jsontext.AllowDuplicateNames(true), jsontext.AllowInvalidUTF8(true)))
}

func (m *machine) decodeValue(d *jsontext.Decoder) any {
	m.retain(48)
	if d.StackDepth() > maxNesting {
		fail("the schema is nested too deeply")
	}
	token, err := d.ReadToken()
	if err != nil {
		fail("the schema is not valid JSON")
	}
	switch token.Kind() {
	case jsontext.KindNull:
		return nil
	case jsontext.KindFalse, jsontext.KindTrue:
		return token.Bool()
	case jsontext.KindNumber:
		return json.Number(token.String())
	case jsontext.KindString:
		return token.String()
	}
	items := []any{}
	for d.PeekKind() != jsontext.KindEndArray && d.PeekKind() != jsontext.KindEndObject {
		items = append(items, m.decodeValue(d))
	}
	if end, _ := d.ReadToken(); end.Kind() == jsontext.KindEndArray {
		return items
	}
	o := &object{values: map[string]any{}}
	for pair := range slices.Chunk(items, 2) {
		if name := pair[0].(string); !o.has(name) {
			o.names = append(o.names, name)
		}
		o.values[pair[0].(string)] = pair[1]
	}
	return o
}

func (o *object) has(name string) bool { _, ok := o.values[name]; return ok }

// keyword returns the value of a keyword, which must have the type T if it is present and not null.
func (o *object) keyword[T any](name string) (v T, present bool) {
	if o.values[name] == nil {
		return v, false
	}
	v, ok := o.values[name].(T)
	if !ok {
		fail("%s has a value of the wrong type", name)
	}
	return v, true
}

// members returns the object that is the value of a keyword, or an empty one.
func (o *object) members(name string) *object {
	if v, ok := o.keyword[*object](name); ok {
		return v
	}
	return new(object)
}

// count returns the value of a keyword that bounds a length.
func (o *object) count(name string, fallback int) int {
	n, ok := o.keyword[json.Number](name)
	if !ok {
		return fallback
	}
	f, _ := n.Float64() // An overflow gives an infinity, which is clamped.
	if f < 0 {
		fail("%s must not be negative", name)
	}
	return int(min(f, unbounded))
}

func textsOf(list []any, name string) (texts []string) {
	for _, v := range list {
		s, ok := v.(string)
		if !ok {
			fail("%s must list strings", name)
		}
		texts = append(texts, s)
	}
	return texts
}

var (
	// These keywords hold a schema or a list of schemas, and a schema for each member.
	schemaKeywords = []string{
		"items", "prefixItems", "additionalItems", "additionalProperties", "propertyNames", "allOf", "anyOf", "oneOf",
		"not", "if", "then", "else",
	}
	memberKeywords = []string{
		"properties", "patternProperties", "dependentSchemas", "dependencies", "$defs", "definitions",
	}
	unsupportedKeywords = []string{
		"contains", "unevaluatedItems", "unevaluatedProperties", "$dynamicRef", "$recursiveRef",
	}
)

// A document is one JSON Schema with its embedded resources.
type document struct {
	resources map[string]*object // by URI, with a fragment for an anchor
	schemas   []*node
}

// compileSchema normalises every subschema now, so that errors are found before any text is generated.
func (m *machine) compileSchema(text []byte) *node {
	m.spend(len(text) / 8)
	if !json.Valid(text) {
		fail("the schema is not valid JSON")
	}
	root, d := m.decode(text), &document{resources: map[string]*object{}}
	base := &url.URL{Scheme: "schema", Host: "request", Path: "/"}
	if o, ok := root.(*object); ok {
		d.resources[base.String()], m.open = o, m.open || o.values["x-open"] == true
	}
	m.index(d, root, base)
	for i := 0; i < len(d.schemas); i++ {
		m.shapes(d.schemas[i])
	}
	for len(m.negations) > 0 {
		next := m.negations[0]
		m.negations = m.negations[1:]
		m.shapes(next)
	}
	return m.nodeOf(root)
}

// index gives every schema in v its node and its base URI.
func (m *machine) index(d *document, v any, base *url.URL) {
	if list, ok := v.([]any); ok {
		for _, item := range list {
			m.index(d, item, base)
		}
	}
	o, ok := v.(*object)
	if !ok || o.node != nil {
		return
	}
	o.base, o.node = base, m.newNode(func() []*shape { return m.normalise(d, o) })
	d.schemas = append(d.schemas, o.node)
	if id, ok := o.values["$id"].(string); ok {
		uri, fragment := m.resolveURI(base, id)
		o.base = uri
		if fragment != "" {
			d.resources[uri.String()+"#"+fragment] = o
		} else {
			d.resources[uri.String()] = o
		}
	}
	for _, name := range []string{"$anchor", "$dynamicAnchor"} {
		if anchor, ok := o.values[name].(string); ok {
			d.resources[o.base.String()+"#"+anchor] = o
		}
	}
	for _, name := range o.names {
		switch {
		case slices.Contains(schemaKeywords, name):
			m.index(d, o.values[name], o.base)
		case slices.Contains(memberKeywords, name):
			members := o.members(name)
			for _, member := range members.names {
				m.index(d, members.values[member], o.base)
			}
		case slices.Contains(unsupportedKeywords, name):
			m.unsupported[name] = true
		}
	}
}

func (m *machine) resolveURI(base *url.URL, reference string) (_ *url.URL, fragment string) {
	reference, fragment, _ = strings.Cut(reference, "#")
	uri, err := base, error(nil)
	if reference != "" {
		uri, err = base.Parse(reference)
	}
	fragment, badFragment := url.PathUnescape(fragment)
	if err != nil || badFragment != nil || len(uri.String()) > 2048 {
		fail("%.80q is not a valid URI", reference)
	}
	m.retain(200 + 2*len(uri.String()))
	return uri, fragment
}

func (m *machine) reference(d *document, from *object, ref string) *node {
	uri, fragment := m.resolveURI(from.base, ref)
	name, path := uri.String(), strings.Split(fragment, "/")
	if path[0] != "" {
		name, path = name+"#"+fragment, path[:1]
	}
	var at any
	if resource := d.resources[name]; resource != nil {
		at = resource
	}
	for _, step := range path[1:] {
		list, _ := at.([]any)
		if o, ok := at.(*object); ok {
			at = o.values[strings.ReplaceAll(strings.ReplaceAll(step, "~1", "/"), "~0", "~")]
		} else if i, err := strconv.Atoi(step); err == nil && i >= 0 && i < len(list) {
			at = list[i]
		} else {
			at = nil
		}
	}
	if at == nil {
		fail("$ref %.80q does not resolve within the schema", ref)
	}
	m.index(d, at, uri) // The target may lie under a keyword that is not standard.
	return m.nodeOf(at)
}

func (m *machine) nodeOf(schema any) *node {
	if o, ok := schema.(*object); ok && len(o.names) > 0 {
		return o.node
	} else if ok || schema == true {
		return m.always
	} else if schema != false {
		fail("a schema must be an object or a boolean, not %.40v", schema)
	}
	return m.never
}

// subschema returns the node of a keyword that holds a schema. A missing one allows everything.
func (m *machine) subschema(o *object, name string) *node {
	if o.values[name] == nil {
		return m.always
	}
	return m.nodeOf(o.values[name])
}
