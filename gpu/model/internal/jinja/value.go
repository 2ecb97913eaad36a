package jinja

import (
	"slices"
	"unicode/utf8"
)

// A value in a template is nil, a bool, an int, a float64, a string, a []any, or has one of these types.
type (
	undefined struct{ name string }
	tuple     []any
	// A generator is the result of a filter such as map. Unlike a list, it is true even when it is empty.
	generator []any
	// A bigInteger holds the digits of an integer that does not fit in an int. It can only be printed.
	bigInteger string
	namespace  struct{ *dict }
	function   func(call) any
)

// A dict is a dictionary that keeps the order of its keys.
type dict struct {
	keys   []any
	values map[any]any
}

func hashable(key any) bool {
	switch key.(type) {
	case nil, bool, int, float64, string, bigInteger, undefined:
		return true
	}
	return false
}

func (d *dict) get(key any) (v any, ok bool) {
	if hashable(key) {
		v, ok = d.values[key]
	}
	return v, ok
}

func (d *dict) set(key, value any) {
	if !hashable(key) {
		fail("a %s cannot be a key", typeName(key))
	}
	if d.values == nil {
		d.values = map[any]any{}
	}
	if _, ok := d.values[key]; !ok {
		d.keys = append(d.keys, key)
	}
	d.values[key] = value
}

func (r *renderer) pairs(d *dict) []any {
	r.allocate(3 * elementSize * len(d.keys))
	pairs := make([]any, len(d.keys))
	for i, key := range d.keys {
		r.scan(key)
		pairs[i] = tuple{key, d.values[key]}
	}
	return pairs
}

// update adds a dictionary, or a list of pairs, to d.
func (r *renderer) update(d *dict, from any) {
	if other, ok := from.(*dict); ok {
		from = r.pairs(other)
	}
	for _, item := range r.iterate(from) {
		pair := r.iterate(item)
		r.allocate(2 * elementSize)
		if len(pair) != 2 {
			fail("a dictionary needs pairs of a key and a value")
		}
		r.scan(pair[0])
		d.set(pair[0], pair[1])
	}
}

func typeName(v any) string {
	switch v.(type) {
	case nil:
		return "NoneType"
	case undefined:
		return "Undefined"
	case bool:
		return "bool"
	case int, bigInteger:
		return "int"
	case float64:
		return "float"
	case string:
		return "str"
	case []any:
		return "list"
	case tuple:
		return "tuple"
	case generator:
		return "generator"
	case *dict:
		return "dict"
	case function:
		return "function"
	}
	return "object"
}

// defined fails if one of the values is undefined.
func defined(values ...any) {
	for _, v := range values {
		if u, ok := v.(undefined); ok {
			fail("%.80q is undefined", u.name)
		}
	}
}

func sequence(v any) ([]any, bool) {
	switch v := v.(type) {
	case []any:
		return v, true
	case tuple:
		return v, true
	case generator:
		return v, true
	}
	return nil, false
}

func integer(v any) (int, bool) {
	if b, ok := v.(bool); ok && b {
		return 1, true
	} else if ok {
		return 0, true
	}
	n, ok := v.(int)
	return n, ok
}

func number(v any) (float64, bool) {
	if n, ok := integer(v); ok {
		return float64(n), true
	}
	f, ok := v.(float64)
	return f, ok
}

func truth(v any) bool {
	switch v := v.(type) {
	case nil, undefined:
		return false
	case string:
		return v != ""
	case []any, tuple, *dict:
		return length(v) > 0
	}
	f, isNumber := number(v)
	return !isNumber || f != 0
}

func length(v any) int {
	switch v := v.(type) {
	case undefined:
		return 0
	case string:
		return utf8.RuneCountInString(v)
	case []any:
		return len(v)
	case tuple:
		return len(v)
	case *dict:
		return len(v.keys)
	}
	fail("a %s has no length", typeName(v))
	return 0
}

// iterate returns the elements of a value. The caller must not modify them.
func (r *renderer) iterate(v any) (items []any) {
	switch v := v.(type) {
	case undefined:
		return nil
	case *dict:
		return v.keys
	case string:
		r.step(len(v))
		for _, c := range v {
			items = append(items, string(c))
		}
		return items
	}
	items, ok := sequence(v)
	if !ok {
		fail("a %s is not iterable", typeName(v))
	}
	return items
}

// attribute evaluates v.name, which prefers a method to an item of the same name.
func attribute(v any, name string) any {
	if m := method(v, name); m != nil {
		return m
	}
	switch v := v.(type) {
	case undefined:
		defined(v)
	case *loop:
		return v.attribute(name)
	case namespace:
		if found, ok := v.get(name); ok {
			return found
		}
	case *dict:
		if found, ok := v.get(name); ok {
			return found
		}
	}
	return undefined{name}
}

// item evaluates v[key], which prefers an item to a method of the same name.
func (r *renderer) item(v, key any) any {
	defined(v)
	r.scan(v, key)
	if d, ok := v.(*dict); ok {
		if found, ok := d.get(key); ok {
			return found
		}
	}
	if name, ok := key.(string); ok {
		return attribute(v, name)
	}
	i, ok := integer(key)
	if text, isText := v.(string); isText && ok {
		if i < 0 {
			i += length(text)
		}
		for _, c := range text {
			if i--; i == -1 {
				return string(c)
			}
		}
	} else if items, _ := sequence(v); ok && i >= -len(items) && i < len(items) {
		return items[(i+len(items))%len(items)]
	}
	return undefined{"the element"}
}

func (r *renderer) slice(v, start, stop, stride any) any {
	defined(v)
	r.scan(v)
	switch v := v.(type) {
	case string:
		return r.created(string(sliceOf([]rune(v), start, stop, stride)))
	case []any:
		return r.created(sliceOf(v, start, stop, stride))
	case tuple:
		return r.created(tuple(sliceOf(v, start, stop, stride)))
	}
	fail("a %s cannot be sliced", typeName(v))
	return nil
}

func sliceOf[T any](items []T, start, stop, stride any) (part []T) {
	index := func(v any, fallback int) int {
		n, ok := integer(v)
		if v == nil {
			return fallback
		} else if !ok {
			fail("a slice index cannot be a %s", typeName(v))
		}
		return n
	}
	step, n := max(min(index(stride, 1), maxString), -maxString), len(items)
	if step == 0 {
		fail("a slice step cannot be zero")
	}
	bound := func(v any, fallback int) int {
		i := index(v, fallback)
		if i < 0 {
			i += n
		}
		if step < 0 {
			return min(max(i, -1), n-1)
		}
		return min(max(i, 0), n)
	}
	from, to := bound(start, 0), bound(stop, n)
	if step < 0 {
		from, to = bound(start, n), bound(stop, -n-1)
	} else if step == 1 {
		return slices.Clip(items[from:max(from, to)])
	}
	for i := from; (to-i)*step > 0; i += step {
		part = append(part, items[i])
	}
	return part
}

// A call holds the arguments of a function, a filter or a test.
type call struct {
	*renderer
	args     []any
	keywords dict
}

func (c call) argument(i int, name string) (any, bool) {
	if i < len(c.args) {
		return c.args[i], true
	}
	return c.keywords.get(name)
}

func (c call) optional(i int, name string, fallback any) any {
	if v, ok := c.argument(i, name); ok {
		return v
	}
	return fallback
}

func (c call) required(i int, name string) any {
	v, ok := c.argument(i, name)
	if !ok {
		fail("argument %d is missing", i+1)
	}
	return v
}

func (c call) text(i int, name string) string {
	v := c.required(i, name)
	s, ok := v.(string)
	if !ok {
		fail("argument %d must be a str, not a %s", i+1, typeName(v))
	}
	return s
}

func (c call) integer(i int, name string, fallback int) int {
	v := c.optional(i, name, fallback)
	n, ok := integer(v)
	if !ok {
		fail("argument %d must be an int, not a %s", i+1, typeName(v))
	}
	return n
}

func (c call) invoke(callee any) any {
	defined(callee)
	c.scan(c.args...)
	if l, ok := callee.(*loop); ok && l.recurse != nil {
		return l.recurse(c.required(0, ""))
	}
	f, ok := callee.(function)
	if !ok {
		fail("a %s cannot be called", typeName(callee))
	}
	return f(c)
}
