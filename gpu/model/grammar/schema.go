package grammar

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
)

// A schema holds the JSON Schema keywords that the grammar enforces.
type schema struct {
	ID                               string `json:"$id"`
	Ref                              string `json:"$ref"`
	Type, Const, Items               json.RawMessage
	Properties, AdditionalProperties json.RawMessage
	Enum, AnyOf, OneOf, AllOf        []json.RawMessage
	Required                         []string
	bounds
}

type bounds struct{ MinItems, MaxItems, MinLength, MaxLength int }

const (
	maxDepth  = 64
	maxBudget = 4 << 20 // limit on compile cost, counted as bytes of schema plus 64 per repetition
)

type compiler struct {
	syntax
	depth, spent int
	err          error
}

// A scope is the base for resolving $ref: the root schema, or one with an $id.
type scope struct {
	root json.RawMessage
	refs map[string]*rule
}

// Compile returns the initial grammar state for a JSON Schema. The grammar requires an object's properties to appear
// in the order in which the schema lists them. Constraints on the values of numbers and strings, such as minimum and
// pattern, are ignored.
func Compile(jsonSchema []byte) (*State, error) {
	c := compiler{syntax: newSyntax()}
	var compact bytes.Buffer
	c.fail(json.Compact(&compact, jsonSchema))
	r := c.compile(compact.Bytes(), scope{compact.Bytes(), map[string]*rule{}})
	if initialState(r) == nil {
		c.fail(errors.New("no value matches the schema"))
	}
	if c.err != nil {
		return nil, fmt.Errorf("JSON schema: %w", c.err)
	}
	return initialState(seq(optional(literal(" ")), r)), nil
}

func (c *compiler) fail(err error) { c.err = cmp.Or(c.err, err) }

// charge adds n to the compile cost, and reports whether the schema is still within its limits.
func (c *compiler) charge(n int) bool {
	if c.spent += n; c.spent > maxBudget || c.depth > maxDepth {
		c.fail(errors.New("the schema is too large or too deeply nested"))
	}
	return c.err == nil
}

func (c *compiler) compile(raw json.RawMessage, in scope) *rule {
	c.depth++
	defer func() { c.depth-- }()
	if !c.charge(len(raw)) || string(raw) == "false" {
		return either()
	}
	if len(raw) == 0 || string(raw) == "true" {
		return c.value
	}
	s, r := schema{bounds: bounds{MaxItems: -1, MaxLength: -1}}, either()
	if json.Unmarshal(raw, &s) != nil {
		c.fail(fmt.Errorf("%.80s is not a schema", raw))
	}
	if s.ID != "" && !bytes.Equal(raw, in.root) {
		in = scope{raw, map[string]*rule{}}
	}
	switch choices := slices.Concat(s.AnyOf, s.OneOf, s.AllOf); {
	case s.Ref != "":
		return c.reference(s.Ref, in)
	case s.Const != nil:
		return literal(string(s.Const))
	case s.Enum != nil:
		for _, v := range s.Enum {
			r.parts = append(r.parts, literal(string(v)))
		}
	case len(s.AllOf) > 1, len(choices) > 0 && s.Properties != nil:
		c.fail(errors.New("combining several schemas for one value is not supported; merge them into one"))
	case len(choices) > 0:
		for _, choice := range choices {
			r.parts = append(r.parts, c.compile(choice, in))
		}
	default:
		for _, name := range s.types() {
			r.parts = append(r.parts, c.typed(name, s, in))
		}
	}
	return r
}

func (s schema) types() (names []string) {
	switch {
	case json.Unmarshal(s.Type, &names) == nil:
		return names
	case s.Type != nil:
		return []string{strings.Trim(string(s.Type), `"`)}
	case s.Properties != nil:
		return []string{"object"}
	}
	return []string{"object", "array", "string", "number", "boolean", "null"}
}

func (c *compiler) typed(name string, s schema, in scope) *rule {
	within := func(minCount, maxCount int) bool {
		if minCount < 0 || maxCount < -1 || maxCount >= 0 && maxCount < minCount {
			c.fail(fmt.Errorf("invalid length range %d to %d", minCount, maxCount))
		}
		return c.charge(64 * min(max(minCount, maxCount, 0), maxBudget))
	}
	switch {
	case name == "object":
		return c.object(s, in)
	case name == "array" && within(s.MinItems, s.MaxItems):
		return c.list("[]", c.compile(s.Items, in), s.MinItems, s.MaxItems)
	case name == "string" && within(s.MinLength, s.MaxLength):
		return c.quoted(s.MinLength, s.MaxLength)
	case c.types[name] != nil:
		return c.types[name]
	}
	c.fail(fmt.Errorf("unknown type %.40q", name))
	return either()
}

func (c *compiler) object(s schema, in scope) *rule {
	names, values := members(s.Properties)
	required := map[string]bool{}
	for _, name := range s.Required {
		if values[name] == nil && !required[name] {
			names = append(names, name)
		}
		required[name] = true
	}
	if len(names) == 0 && string(s.AdditionalProperties) != "false" &&
		(s.Properties == nil || s.AdditionalProperties != nil) {
		return c.dictionary(c.compile(s.AdditionalProperties, in))
	}
	// Build two rules, working backwards from the last member. Both match the remaining members of the object. The
	// rule "first" applies if no member has been written yet. The rule "later" applies otherwise, and expects a
	// leading comma.
	first, later := seq(), c.space
	for _, name := range slices.Backward(names) {
		quoted, _ := json.Marshal(name) // Encoding a string cannot fail.
		rest := seq(c.member(literal(string(quoted)), c.compile(values[name], in)), later)
		if required[name] {
			first, later = rest, seq(c.comma, rest)
		} else {
			first, later = either(rest, first), either(seq(c.comma, rest), later)
		}
	}
	return seq(literal("{"), c.space, first, literal("}"))
}

// members returns the members of a JSON object in order, or none if the value is not an object.
func members(object json.RawMessage) (names []string, values map[string]json.RawMessage) {
	d, values := json.NewDecoder(bytes.NewReader(object)), map[string]json.RawMessage{}
	for open, _ := d.Token(); open == json.Delim('{') && d.More(); {
		var value json.RawMessage
		token, _ := d.Token()
		name, ok := token.(string)
		if !ok || d.Decode(&value) != nil {
			break
		}
		if values[name] == nil {
			names = append(names, name)
		}
		values[name] = value
	}
	return names, values
}

func (c *compiler) reference(ref string, in scope) *rule {
	if r := in.refs[ref]; r != nil {
		return r
	}
	path, at := strings.Split(ref, "/"), in.root
	for i := 1; i < len(path) && c.charge(len(at)); i++ {
		_, values := members(at)
		at = values[strings.NewReplacer("~1", "/", "~0", "~").Replace(path[i])]
	}
	if path[0] != "#" || at == nil {
		c.fail(fmt.Errorf("$ref %.80q does not resolve", ref))
	}
	r := seq()
	in.refs[ref] = r
	r.parts = []*rule{c.compile(at, in)}
	return r
}
