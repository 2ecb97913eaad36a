package jinja

import (
	"bytes"
	"encoding/json"
	"encoding/json/jsontext"
	"errors"
	"fmt"
	"math"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf16"
)

// FromJSON decodes JSON to a template value. Objects keep the order of their keys.
func FromJSON(text []byte) (v any, err error) {
	defer catch(&err)
	if !json.Valid(text) {
		return nil, errors.New("invalid JSON")
	}
	d := jsontext.NewDecoder(bytes.NewBuffer(text), jsontext.AllowDuplicateNames(true), jsontext.AllowInvalidUTF8(true))
	return decode(d), nil
}

// decode reads the next value of a text that the caller has validated.
func decode(d *jsontext.Decoder) any {
	token, _ := d.ReadToken()
	switch token.Kind() {
	case jsontext.KindNull:
		return nil
	case jsontext.KindFalse, jsontext.KindTrue:
		return token.Bool()
	case jsontext.KindNumber:
		return parseNumber(token.String())
	case jsontext.KindString:
		return token.String()
	}
	if d.StackDepth()-1 > maxNesting {
		fail("%w: the JSON is nested too deeply", ErrLimit)
	}
	items := []any{}
	for d.PeekKind() != jsontext.KindEndArray && d.PeekKind() != jsontext.KindEndObject {
		items = append(items, decode(d))
	}
	if end, _ := d.ReadToken(); end.Kind() == jsontext.KindEndArray {
		return items
	}
	object := new(dict)
	for pair := range slices.Chunk(items, 2) {
		object.set(pair[0], pair[1])
	}
	return object
}

func parseNumber(text string) any {
	if n, err := strconv.Atoi(text); err == nil {
		return n
	} else if !strings.ContainsAny(text, ".eE") {
		return bigInteger(text)
	}
	f, _ := strconv.ParseFloat(text, 64) // As in Python, a number that is out of range becomes infinite.
	return f
}

// formatFloat is Python's repr of a float.
func formatFloat(f float64) string {
	switch size := math.Abs(f); {
	case math.IsNaN(f) || math.IsInf(f, 0):
		return strings.ToLower(strings.TrimPrefix(fmt.Sprint(f), "+"))
	case size >= 1e16 || size < 1e-4 && size != 0:
		return strconv.FormatFloat(f, 'e', -1, 64)
	case f == math.Trunc(f):
		return strconv.FormatFloat(f, 'f', 1, 64)
	}
	return strconv.FormatFloat(f, 'f', -1, 64)
}

// str is Python's str.
func (r *renderer) str(v any) string {
	switch v := v.(type) {
	case string:
		return v
	case undefined:
		return ""
	}
	p := printer{renderer: r, comma: ", ", colon: ": "}
	p.print(v, 0)
	return p.text.String()
}

// A printer writes values as Python's repr or json.dumps does.
type printer struct {
	*renderer
	text                          strings.Builder
	json, ascii, sorted, indented bool
	indent, comma, colon          string
}

func (p *printer) add(text string) { p.write(&p.text, text) }

func (p *printer) print(v any, level int) {
	p.enter()
	defer p.leave()
	switch v := v.(type) {
	case nil:
		p.either("null", "None")
	case bool:
		if v {
			p.either("true", "True")
		} else {
			p.either("false", "False")
		}
	case int:
		p.add(strconv.Itoa(v))
	case bigInteger:
		p.add(string(v))
	case float64:
		p.add(formatFloat(v))
	case string:
		p.quote(v)
	case []any:
		p.elements("[", "]", v, level, nil)
	case tuple:
		if p.json {
			p.elements("[", "]", v, level, nil)
		} else if len(v) == 1 {
			p.elements("(", ",)", v, level, nil)
		} else {
			p.elements("(", ")", v, level, nil)
		}
	case *dict:
		keys := v.keys
		if p.sorted {
			keys = slices.SortedFunc(slices.Values(keys), p.compare)
		}
		p.elements("{", "}", keys, level, v)
	default:
		if p.json {
			fail("a %s cannot be written as JSON", typeName(v))
		}
		p.add(typeName(v))
	}
}

func (p *printer) either(inJSON, inPython string) {
	if p.json {
		inPython = inJSON
	}
	p.add(inPython)
}

// elements prints the items of a list or, if d is not nil, the members of d that have the given keys.
func (p *printer) elements(open, end string, items []any, level int, d *dict) {
	newline := func(level int) {
		if p.indented && len(items) > 0 {
			p.add("\n")
			p.step(level / 4)
			for range level {
				p.add(p.indent)
			}
		}
	}
	p.add(open)
	for i, item := range items {
		if i > 0 {
			p.add(p.comma)
		}
		newline(level + 1)
		if _, isText := item.(string); d != nil && p.json && !isText {
			p.add(`"`)
			p.print(item, level)
			p.add(`"`)
		} else {
			p.print(item, level+1)
		}
		if d != nil {
			p.add(p.colon)
			p.print(d.values[item], level+1)
		}
	}
	newline(level)
	p.add(end)
}

func (p *printer) quote(s string) {
	p.scan(s)
	quote, short, letters := '"', "\n\r\t\b\f", "nrtbf"
	if !p.json {
		short = short[:3]
		if !strings.Contains(s, "'") || strings.Contains(s, `"`) {
			quote = '\''
		}
	}
	b := []byte{byte(quote)}
	for _, c := range s {
		switch {
		case c == quote || c == '\\':
			b = append(b, '\\', byte(c))
		case c >= ' ' && c < 0x7f:
			b = append(b, byte(c))
		case strings.ContainsRune(short, c):
			b = append(b, '\\', letters[strings.IndexRune(short, c)])
		case p.json && (c < ' ' || p.ascii):
			for _, unit := range utf16.AppendRune(nil, c) {
				b = fmt.Appendf(b, `\u%04x`, unit)
			}
		case p.json || unicode.IsPrint(c):
			b = append(b, string(c)...)
		case c <= 0xff:
			b = fmt.Appendf(b, `\x%02x`, c)
		case c <= 0xffff:
			b = fmt.Appendf(b, `\u%04x`, c)
		default:
			b = fmt.Appendf(b, `\U%08x`, c)
		}
	}
	p.add(string(append(b, byte(quote))))
}

// toJSON is the tojson filter of transformers, which passes its arguments to json.dumps.
func (c call) toJSON(v any) string {
	p := printer{renderer: c.renderer, json: true, comma: ", ", colon: ": "}
	p.ascii, p.sorted = truth(c.optional(0, "ensure_ascii", false)), truth(c.optional(3, "sort_keys", false))
	if indent := c.optional(1, "indent", nil); indent != nil {
		p.indented, p.indent, p.comma = true, c.indentation(indent), ","
	}
	if separators, _ := sequence(c.optional(2, "separators", nil)); len(separators) == 2 {
		p.comma, p.colon = c.str(separators[0]), c.str(separators[1])
	}
	p.print(v, 0)
	return p.text.String()
}

// indentation converts a width to spaces, and leaves a string as it is.
func (r *renderer) indentation(width any) string {
	if s, ok := width.(string); ok {
		return s
	}
	return r.str(r.arithmetic("*", " ", width))
}

var (
	percentField = regexp.MustCompile(`%(?:\((\w+)\))?([-+0 ]*\d{0,3}(?:\.\d{1,2})?)(.)`)
	braceField   = regexp.MustCompile(`\{\{|\}\}|\{([^{}]*)\}`)
)

// substitute replaces each match of a pattern with what replace returns for its groups.
func (r *renderer) substitute(pattern *regexp.Regexp, text string, replace func(groups []string) string) string {
	r.step(len(text))
	return r.created(pattern.ReplaceAllStringFunc(text, func(match string) string {
		s := replace(pattern.FindStringSubmatch(match))
		r.allocate(len(s))
		return s
	})).(string)
}

// percentFormat is Python's % operator on a string.
func (r *renderer) percentFormat(format string, operand any) string {
	args, ok := operand.(tuple)
	if !ok {
		args = tuple{operand}
	}
	return r.substitute(percentField, format, func(groups []string) string {
		var v any
		switch {
		case groups[3] == "%":
			return "%"
		case groups[1] != "":
			v = r.item(operand, groups[1])
		case len(args) == 0:
			fail("the format has more fields than arguments")
		default:
			v, args = args[0], args[1:]
		}
		switch f, isNumber := number(v); {
		case groups[3] == "s":
			return fmt.Sprintf("%"+groups[2]+"s", r.str(v))
		case isNumber && strings.Contains("dx", groups[3]):
			return fmt.Sprintf("%"+groups[2]+groups[3], int(f))
		case isNumber && groups[3] == "f":
			return fmt.Sprintf("%"+groups[2]+"f", f)
		}
		fail("cannot format a %s with %s", typeName(v), groups[0])
		return ""
	})
}

// braceFormat is Python's str.format, for fields without a format specification.
func (c call) braceFormat(format string) string {
	next := 0
	return c.substitute(braceField, format, func(groups []string) string {
		if groups[0] == "{{" || groups[0] == "}}" {
			return groups[0][:1]
		}
		i, err := strconv.ParseUint(groups[1], 10, 16)
		if groups[1] == "" {
			i, next = uint64(next), next+1
		} else if err != nil {
			i = uint64(len(c.args))
		}
		return c.str(c.required(int(i), groups[1]))
	})
}

var (
	timeField   = regexp.MustCompile(`%(-?.)`)
	timeLayouts = map[string]string{
		"a": "Mon", "A": "Monday", "b": "Jan", "B": "January", "d": "02", "-d": "2", "e": "_2", "m": "01", "-m": "1",
		"y": "06", "Y": "2006", "H": "15", "I": "03", "-I": "3", "M": "04", "S": "05", "p": "PM", "j": "002",
		"F": "2006-01-02", "T": "15:04:05", "z": "", "Z": "", "%": "%",
	}
)

func (r *renderer) strftime(format string) string {
	return r.substitute(timeField, format, func(groups []string) string {
		layout, ok := timeLayouts[groups[1]]
		if !ok {
			fail("strftime_now does not support %s", groups[0])
		}
		return r.now.UTC().Format(layout)
	})
}
