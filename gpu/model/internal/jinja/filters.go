package jinja

import (
	"math"
	"slices"
	"strconv"
	"strings"
	"unicode"
)

var htmlEscapes = strings.NewReplacer("&", "&amp;", "<", "&lt;", ">", "&gt;", `"`, "&#34;", "'", "&#39;")

// filter applies the named filter to v. An unknown filter is an error only once it is used, as in a branch in Jinja2.
func (c call) filter(name string, v any) any {
	c.enter()
	defer c.leave()
	c.scan(v)
	c.scan(c.args...)
	switch name {
	case "default", "d":
		if _, missing := v.(undefined); missing || truth(c.optional(1, "boolean", false)) && !truth(v) {
			return c.optional(0, "default_value", "")
		}
		return v
	case "length", "count":
		return length(v)
	case "tojson":
		return c.toJSON(v)
	case "string", "safe":
		return c.str(v)
	case "attr":
		return attribute(v, c.text(0, "name"))
	case "int", "float", "abs", "round":
		return c.numberFilter(name, v)
	case "trim", "upper", "lower", "capitalize", "title", "replace", "indent", "format", "escape", "e", "wordcount":
		return c.created(c.textFilter(name, c.str(v)))
	case "items", "dictsort":
		return c.dictFilter(name, v)
	case "select", "reject", "selectattr", "rejectattr":
		return generator(c.selectItems(name, v))
	case "map":
		return generator(c.mapItems(v))
	case "reverse":
		return c.slice(c.listOrText(v), nil, nil, -1)
	case "list", "first", "last", "join", "sort", "unique", "min", "max", "sum":
		return c.listFilter(name, c.iterate(v))
	}
	fail("unknown filter %.40q", name)
	return nil
}

func (r *renderer) listOrText(v any) any {
	if _, ok := v.(string); ok {
		return v
	}
	return r.iterate(v)
}

func (c call) numberFilter(name string, v any) any {
	defined(v)
	f, ok := number(v)
	if text, isText := v.(string); isText && (name == "int" || name == "float") {
		parsed, err := strconv.ParseFloat(strings.TrimSpace(text), 64)
		f, ok = parsed, err == nil
	}
	n, isInteger := integer(v)
	switch {
	case name == "int" && isInteger:
		return n
	case name == "int" && ok && math.Abs(f) < 1<<62:
		return int(f)
	case name == "int":
		return c.optional(0, "default", 0)
	case name == "float" && ok:
		return f
	case name == "float":
		return c.optional(0, "default", 0.0)
	case !ok:
		fail("cannot apply %s to a %s", name, typeName(v))
	case name == "abs" && isInteger:
		return max(n, -n)
	case name == "abs":
		return math.Abs(f)
	}
	scale := math.Pow10(c.integer(0, "precision", 0))
	switch method := c.str(c.optional(1, "method", "common")); {
	case method == "floor":
		return math.Floor(f*scale) / scale
	case method == "ceil":
		return math.Ceil(f*scale) / scale
	case isInteger && scale >= 1:
		return n
	}
	return math.RoundToEven(f*scale) / scale
}

func (c call) textFilter(name, s string) any {
	switch name {
	case "trim":
		return c.strip(s, true, true)
	case "upper":
		return strings.ToUpper(s)
	case "lower":
		return strings.ToLower(s)
	case "capitalize":
		return title(s, func(rune) bool { return false })
	case "title":
		return title(s, func(r rune) bool { return isSpace(r) || strings.ContainsRune("-({[<", r) })
	case "replace":
		return c.replace(s, c.str(c.required(0, "old")), c.str(c.required(1, "new")), c.integer(2, "count", -1))
	case "format":
		if len(c.args) == 0 {
			return c.percentFormat(s, &c.keywords)
		}
		return c.percentFormat(s, tuple(c.args))
	case "wordcount":
		return len(strings.FieldsFunc(s, func(r rune) bool { return r != '_' && !characterClass("isalnum")(r) }))
	case "indent":
		return c.indent(s)
	}
	return htmlEscapes.Replace(s)
}

func (c call) indent(s string) string {
	indentation := c.indentation(c.optional(0, "width", 4))
	first, blank := truth(c.optional(1, "first", false)), truth(c.optional(2, "blank", false))
	var b strings.Builder
	for i, line := range splitLines(s+"\n", false) {
		c.step(1)
		if i > 0 {
			c.write(&b, "\n")
		}
		if i == 0 && first || i > 0 && (blank || line != "") {
			c.write(&b, indentation)
		}
		c.write(&b, line)
	}
	return b.String()
}

func (c call) dictFilter(name string, v any) any {
	d, ok := v.(*dict)
	if _, missing := v.(undefined); missing && name == "items" {
		return generator{}
	} else if !ok {
		fail("%s needs a dict, not a %s", name, typeName(v))
	} else if name == "items" {
		return generator(c.pairs(d))
	}
	part := 0
	if c.str(c.optional(1, "by", "key")) == "value" {
		part = 1
	}
	key := c.sortKey(part, c.optional(0, "case_sensitive", false))
	return c.sorted(c.pairs(d), key, c.optional(2, "reverse", false))
}

// follow returns the part of v that an index or a dotted path names, or v itself if the path is None.
func (r *renderer) follow(v, path any) any {
	text, ok := path.(string)
	if path == nil {
		return v
	} else if !ok {
		return r.item(v, path)
	}
	for part := range strings.SplitSeq(text, ".") {
		r.step(1)
		if part != "" && strings.TrimFunc(part, unicode.IsDigit) == "" {
			v = r.item(v, parseNumber(part))
		} else {
			v = r.item(v, part)
		}
	}
	return v
}

func (r *renderer) sortKey(path, caseSensitive any) func(any) any {
	return func(v any) any {
		v = r.follow(v, path)
		if s, ok := v.(string); ok && !truth(caseSensitive) {
			r.scan(s)
			return strings.ToLower(s)
		}
		return v
	}
}

func (r *renderer) sorted(items []any, key func(any) any, reverse any) []any {
	r.created(items)
	return slices.SortedStableFunc(slices.Values(items), func(a, b any) int {
		if truth(reverse) {
			a, b = b, a
		}
		return r.compare(key(a), key(b))
	})
}

func (r *renderer) each(items []any, f func(any) any) []any {
	r.created(items)
	r.step(len(items))
	mapped := make([]any, len(items))
	for i, item := range items {
		mapped[i] = f(item)
	}
	return mapped
}

func (r *renderer) keep(items []any, wanted func(any) bool) (kept []any) {
	r.step(len(items))
	for _, item := range items {
		if wanted(item) {
			kept = append(kept, item)
		}
	}
	r.created(kept)
	return kept
}

func (c call) listFilter(name string, items []any) any {
	at := func(path any) []any { return c.each(items, func(v any) any { return c.follow(v, path) }) }
	switch name {
	case "list":
		return c.created(items)
	case "join":
		return c.join(at(c.optional(1, "attribute", nil)), c.str(c.optional(0, "d", "")))
	case "sort":
		key := c.sortKey(c.optional(2, "attribute", nil), c.optional(1, "case_sensitive", false))
		return c.sorted(items, key, c.optional(0, "reverse", false))
	case "sum":
		sum := c.optional(1, "start", 0)
		for _, v := range at(c.optional(0, "attribute", nil)) {
			sum = c.arithmetic("+", sum, v)
		}
		return sum
	}
	key := c.sortKey(c.optional(1, "attribute", nil), c.optional(0, "case_sensitive", false))
	switch {
	case name == "unique":
		seen := new(dict)
		return generator(c.keep(items, func(v any) bool {
			before := len(seen.keys)
			seen.set(key(v), nil)
			return len(seen.keys) > before
		}))
	case len(items) == 0:
		return undefined{"the " + name + " element"}
	case name == "first":
		return items[0]
	case name == "last":
		return items[len(items)-1]
	}
	return c.sorted(items, key, name == "max")[0]
}

func (c call) selectItems(name string, v any) []any {
	if !truth(v) {
		return nil
	}
	var path any
	if strings.HasSuffix(name, "attr") {
		path = c.required(0, "")
		c.args = c.args[1:]
	}
	passes := truth
	if len(c.args) > 0 {
		test := c.text(0, "")
		c.args = c.args[1:]
		passes = func(v any) bool { return c.test(test, v) }
	}
	return c.keep(c.iterate(v), func(v any) bool { return passes(c.follow(v, path)) == (name[0] == 's') })
}

func (c call) mapItems(v any) []any {
	if !truth(v) {
		return nil
	}
	if len(c.args) > 0 {
		filter := c.text(0, "")
		c.args = c.args[1:]
		return c.each(c.iterate(v), func(v any) any { return c.filter(filter, v) })
	}
	path, fallback := c.required(0, "attribute"), c.optional(0, "default", nil)
	return c.each(c.iterate(v), func(v any) any {
		v = c.follow(v, path)
		if _, missing := v.(undefined); missing && fallback != nil {
			return fallback
		}
		return v
	})
}

// typeTests maps each test of a value's type to the types that pass it.
var typeTests = map[string][]string{
	"undefined": {"Undefined"}, "none": {"NoneType"}, "boolean": {"bool"}, "integer": {"int"}, "float": {"float"},
	"number": {"bool", "int", "float"}, "string": {"str"}, "mapping": {"dict"}, "callable": {"function", "Undefined"},
	"sequence": {"str", "list", "tuple", "dict", "Undefined"},
	"iterable": {"str", "list", "tuple", "dict", "Undefined", "generator"},
}

// relationTests maps the tests that compare two values to their operators.
var relationTests = map[string]string{
	"eq": "==", "equalto": "==", "==": "==", "ne": "!=", "!=": "!=", "in": "in", "lt": "<", "lessthan": "<", "<": "<",
	"le": "<=", "<=": "<=", "gt": ">", "greaterthan": ">", ">": ">", "ge": ">=", ">=": ">=",
}

func (c call) test(name string, v any) bool {
	if types, ok := typeTests[name]; ok {
		return slices.Contains(types, typeName(v))
	} else if operator, ok := relationTests[name]; ok {
		return c.relation(operator, v, c.required(0, ""))
	}
	switch name {
	case "defined":
		return !c.test("undefined", v)
	case "true", "false":
		b, ok := v.(bool)
		return ok && b == (name == "true")
	case "sameas":
		return typeName(v) == typeName(c.required(0, "")) && c.equal(v, c.required(0, ""))
	case "odd", "even":
		return truth(c.arithmetic("%", v, 2)) == (name == "odd")
	case "divisibleby":
		return !truth(c.arithmetic("%", v, c.required(0, "num")))
	case "lower", "upper":
		return c.equal(c.filter(name, v), c.str(v)) && !c.equal(c.filter("lower", v), c.filter("upper", v))
	}
	fail("unknown test %.40q", name)
	return false
}
