package jinja

import (
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"
)

// maxRange is the limit of Jinja2's sandbox.
const maxRange = 100_000

// global returns the global function with the given name, or nil.
func global(name string) function {
	newDict := func(c call) *dict {
		c.allocate(8 * elementSize)
		d := new(dict)
		c.update(d, c.optional(0, "", tuple{}))
		c.update(d, &c.keywords)
		return d
	}
	switch name {
	case "range":
		return rangeOf
	case "dict":
		return func(c call) any { return newDict(c) }
	case "namespace":
		return func(c call) any { return namespace{newDict(c)} }
	case "strftime_now":
		return func(c call) any { return c.strftime(c.text(0, "format")) }
	case "raise_exception":
		return func(c call) any { fail("%.500s", c.str(c.required(0, "message"))); return nil }
	}
	return nil
}

func rangeOf(c call) any {
	from, to, step := 0, c.integer(0, "", 0), c.integer(2, "", 1)
	if len(c.args) > 1 {
		from, to = to, c.integer(1, "", 0)
	}
	items := []any{}
	for i := from; step > 0 && i < to || step < 0 && i > to; i += step {
		if items = append(items, i); len(items) > maxRange {
			fail("%w: a range has more than %d elements", ErrLimit, maxRange)
		}
	}
	return c.created(items)
}

// method returns a method that is bound to v, or nil. Methods that modify their object do not exist, as in Jinja2's
// immutable sandbox.
func method(v any, name string) function {
	switch v := v.(type) {
	case *dict:
		return dictMethod(v, name)
	case []any:
		return listMethod(v, name)
	case string:
		if m := stringMethod(name); m != nil {
			return func(c call) any { c.scan(v); return c.created(m(c, v)) }
		}
	}
	return nil
}

func dictMethod(d *dict, name string) function {
	switch name {
	case "items":
		return func(c call) any { return c.pairs(d) }
	case "keys":
		return func(call) any { return d.keys }
	case "values":
		return func(c call) any { return c.each(d.keys, func(key any) any { c.scan(key); return d.values[key] }) }
	case "copy":
		return func(call) any { return d }
	case "get":
		return func(c call) any {
			if v, ok := d.get(c.required(0, "")); ok {
				return v
			}
			return c.optional(1, "", nil)
		}
	}
	return nil
}

func listMethod(items []any, name string) function {
	switch name {
	case "index":
		return func(c call) any {
			i := slices.IndexFunc(items, func(v any) bool { return c.equal(v, c.required(0, "")) })
			if i < 0 {
				fail("the value is not in the list")
			}
			return i
		}
	case "count":
		return func(c call) any { return len(c.keep(items, func(v any) bool { return c.equal(v, c.required(0, "")) })) }
	}
	return nil
}

func stringMethod(name string) func(call, string) any {
	switch name {
	case "strip", "lstrip", "rstrip":
		return func(c call, s string) any { return c.strip(s, name != "rstrip", name != "lstrip") }
	case "split", "rsplit":
		return func(c call, s string) any { return c.split(s, name == "rsplit") }
	case "splitlines":
		return func(c call, s string) any { return c.list(splitLines(s, truth(c.optional(0, "keepends", false)))) }
	case "partition", "rpartition":
		return func(c call, s string) any { return partition(s, c.text(0, ""), name == "rpartition") }
	case "startswith":
		return func(c call, s string) any { return c.hasAffix(s, strings.HasPrefix) }
	case "endswith":
		return func(c call, s string) any { return c.hasAffix(s, strings.HasSuffix) }
	case "removeprefix":
		return func(c call, s string) any { return strings.TrimPrefix(s, c.text(0, "")) }
	case "removesuffix":
		return func(c call, s string) any { return strings.TrimSuffix(s, c.text(0, "")) }
	case "find", "rfind", "index", "rindex":
		return func(c call, s string) any { return c.find(s, name) }
	case "count":
		return func(c call, s string) any { return strings.Count(s, c.text(0, "")) }
	case "replace":
		return func(c call, s string) any { return c.replace(s, c.text(0, ""), c.text(1, ""), c.integer(2, "", -1)) }
	case "join":
		return func(c call, s string) any { return c.join(c.iterate(c.required(0, "")), s) }
	case "format":
		return func(c call, s string) any { return c.braceFormat(s) }
	case "upper", "lower", "capitalize":
		return func(c call, s string) any { return c.filter(name, s) }
	case "title":
		return func(_ call, s string) any { return title(s, func(r rune) bool { return !unicode.IsLetter(r) }) }
	case "isdigit", "isspace", "isalpha", "isalnum":
		return func(_ call, s string) any { return s != "" && strings.TrimFunc(s, characterClass(name)) == "" }
	case "islower", "isupper":
		return func(c call, s string) any { return c.test(name[2:], s) }
	}
	return nil
}

func characterClass(method string) func(rune) bool {
	switch method {
	case "isdigit":
		return unicode.IsDigit
	case "isspace":
		return isSpace
	case "isalpha":
		return unicode.IsLetter
	}
	return func(r rune) bool { return unicode.IsLetter(r) || unicode.IsNumber(r) }
}

func (r *renderer) list(texts []string) []any {
	r.allocate(elementSize * len(texts))
	items := make([]any, len(texts))
	for i, s := range texts {
		items[i] = s
	}
	return items
}

func (c call) strip(s string, left, right bool) string {
	removable := isSpace
	if c.optional(0, "chars", nil) != nil {
		chars := c.text(0, "chars")
		removable = func(r rune) bool { c.scan(chars); return strings.ContainsRune(chars, r) }
	}
	if left {
		s = strings.TrimLeftFunc(s, removable)
	}
	if right {
		s = strings.TrimRightFunc(s, removable)
	}
	return s
}

func reversed(s string) string {
	runes := []rune(s)
	slices.Reverse(runes)
	return string(runes)
}

func (c call) split(s string, fromRight bool) []any {
	separator, limit := "", c.integer(1, "maxsplit", -1)
	if c.optional(0, "sep", nil) != nil {
		if separator = c.text(0, "sep"); separator == "" {
			fail("the separator is empty")
		}
	}
	if fromRight {
		s, separator = reversed(s), reversed(separator)
	}
	var parts []string
	for found := true; found; limit-- {
		at, size := strings.Index(s, separator), len(separator)
		if separator == "" {
			if s = strings.TrimLeftFunc(s, isSpace); s == "" {
				break
			}
			at = strings.IndexFunc(s, isSpace)
		}
		if found = at >= 0 && limit != 0; !found {
			at, size = len(s), 0
		}
		c.step(1)
		parts, s = append(parts, s[:at]), s[at+size:]
	}
	if fromRight {
		slices.Reverse(parts)
		for i := range parts {
			parts[i] = reversed(parts[i])
		}
	}
	return c.list(parts)
}

func splitLines(s string, keepEnds bool) (lines []string) {
	for s != "" {
		at := strings.IndexAny(s, "\n\r\v\f\x1c\x1d\x1e\u0085\u2028\u2029")
		if at < 0 {
			return append(lines, s)
		}
		_, size := utf8.DecodeRuneInString(s[at:])
		if strings.HasPrefix(s[at:], "\r\n") {
			size = 2
		}
		if keepEnds {
			at, size = at+size, 0
		}
		lines, s = append(lines, s[:at]), s[at+size:]
	}
	return lines
}

func partition(s, separator string, fromRight bool) tuple {
	at, missing := strings.Index(s, separator), tuple{s, "", ""}
	if fromRight {
		at, missing = strings.LastIndex(s, separator), tuple{"", "", s}
	}
	if at < 0 {
		return missing
	}
	return tuple{s[:at], separator, s[at+len(separator):]}
}

func (c call) hasAffix(s string, has func(s, affix string) bool) bool {
	if affixes, ok := c.required(0, "").(tuple); ok {
		return slices.ContainsFunc(affixes, func(affix any) bool {
			c.step(1)
			c.scan(affix)
			return has(s, c.str(affix))
		})
	}
	return has(s, c.text(0, ""))
}

func (c call) find(s, method string) int {
	runes, search := []rune(s), strings.Index
	if method[0] == 'r' {
		search = strings.LastIndex
	}
	start := c.optional(1, "", nil)
	part := string(sliceOf(runes, start, c.optional(2, "", nil), nil))
	if at := search(part, c.text(0, "")); at >= 0 {
		return len(runes) - len(sliceOf(runes, start, nil, nil)) + length(part[:at])
	} else if strings.HasSuffix(method, "index") {
		fail("the substring was not found")
	}
	return -1
}

func (r *renderer) replace(s, old, new string, count int) string {
	r.allocate(len(new) * strings.Count(s, old))
	return strings.Replace(s, old, new, count)
}

func (r *renderer) join(items []any, separator string) string {
	var b strings.Builder
	r.step(len(items))
	for i, item := range items {
		if i > 0 {
			r.write(&b, separator)
		}
		r.write(&b, r.str(item))
	}
	return b.String()
}

// title capitalises the first character and each one that follows a boundary, and lowers the others.
func title(s string, isBoundary func(rune) bool) string {
	begins := true
	return strings.Map(func(r rune) rune {
		mapped := unicode.ToLower(r)
		if begins {
			mapped = unicode.ToTitle(r)
		}
		begins = isBoundary(r)
		return mapped
	}, s)
}
