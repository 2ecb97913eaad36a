// Package unused finds the members of a JSON request that its Go type does not decode, so that none is dropped
// silently. Its functions are safe for concurrent use.
package unused

import (
	"bytes"
	"encoding/json/jsontext"
	"reflect"
	"slices"
	"strings"
)

// MaxFields bounds the result of Fields. It exceeds what a caller shows, so that the caller can tell if there are more.
const MaxFields = 64

// Fields returns the sorted paths, such as "messages.weight", of the members of a JSON text that no field of v's type
// decodes. Null members do not count. A member that a later one overwrites has " (repeated)" after its path.
//
// The text must be one that json.Unmarshal has decoded into v. A struct that decodes itself must do so by its fields.
func Fields(text []byte, v any) []string {
	in := jsontext.NewDecoder(bytes.NewBuffer(text), jsontext.AllowDuplicateNames(true), jsontext.AllowInvalidUTF8(true))
	w := walker{in: in, types: map[reflect.Type]map[string]reflect.Type{}}
	w.value("", reflect.TypeOf(v))
	slices.Sort(w.found)
	return w.found
}

// A walker reads a text once, beside its type.
type walker struct {
	in     *jsontext.Decoder
	types  map[reflect.Type]map[string]reflect.Type // the fields of each type by their lower-case JSON names
	found  []string
	failed bool
}

// fieldsOf returns the fields of a struct, or of the struct in a pointer or a list. Other types have none.
func (w *walker) fieldsOf(t reflect.Type) map[string]reflect.Type {
	for t != nil && (t.Kind() == reflect.Pointer || t.Kind() == reflect.Slice) {
		t = t.Elem()
	}
	if t == nil || t.Kind() != reflect.Struct || w.types[t] != nil {
		return w.types[t]
	}
	w.types[t] = map[string]reflect.Type{}
	for _, f := range reflect.VisibleFields(t) {
		name, _, _ := strings.Cut(f.Tag.Get("json"), ",")
		if name == "" {
			name = f.Name
		}
		if f.IsExported() && !f.Anonymous {
			w.types[t][strings.ToLower(name)] = f.Type
		}
	}
	return w.types[t]
}

// value reads the next value, and reports whether it is null. The prefix is its path with a final dot, or empty.
func (w *walker) value(prefix string, t reflect.Type) (isNull bool) {
	fields := w.fieldsOf(t)
	kind := w.in.PeekKind()
	switch {
	case len(fields) > 0 && kind == jsontext.KindBeginArray:
		w.token()
		for !w.failed && w.in.PeekKind() != jsontext.KindEndArray {
			w.value(prefix, t)
		}
		w.token()
	case len(fields) > 0 && kind == jsontext.KindBeginObject:
		w.token()
		w.members(prefix, fields)
		w.token()
	default:
		w.failed = w.failed || w.in.SkipValue() != nil
	}
	return kind == jsontext.KindNull
}

// members reads the members of a JSON object, and notes those that fields lacks or that are repeated, unless they are
// null.
func (w *walker) members(prefix string, fields map[string]reflect.Type) {
	var seen []string
	for !w.failed && w.in.PeekKind() == jsontext.KindString {
		name := w.token().String()
		key := strings.ToLower(name) // Package json ignores case.
		t, isKnown := fields[key]
		isNull := w.value(prefix+name+".", t)
		switch {
		case isNull:
		case !isKnown:
			w.add(prefix + name)
		case slices.Contains(seen, key):
			w.add(prefix + name + " (repeated)")
		default:
			seen = append(seen, key)
		}
	}
}

func (w *walker) token() jsontext.Token {
	t, err := w.in.ReadToken()
	w.failed = w.failed || err != nil
	return t
}

func (w *walker) add(path string) {
	if len(w.found) < MaxFields && !slices.Contains(w.found, path) {
		w.found = append(w.found, path)
	}
}
