package grammar

import (
	"errors"
	"fmt"
	"regexp/syntax"
	"slices"
	"strings"
	"unicode"
)

// An instruction is a state of the alternating automaton of a regular expression.
type instruction struct {
	op        operation
	ranges    []rune // pairs of inclusive bounds
	next, alt *instruction
	expanded  *term // for a position after the first character
	expanding bool
}

type operation uint8

const (
	matchChar operation = iota
	matchEither
	matchBoth   // alt is a lookahead
	matchUnless // alt is a negative lookahead
	matchBegin
	matchEnd
	matchRest
)

const (
	maxPatternBytes = 16 << 10
	spaces          = `\t-\r \xa0\x{1680}\x{2000}-\x{200a}\x{2028}\x{2029}\x{202f}\x{205f}\x{3000}\x{feff}`
	notSpaces       = `\x00-\x08\x0e-\x1f!-\x9f\xa1-\x{167f}\x{1681}-\x{1fff}\x{200b}-\x{2027}\x{202a}-\x{202e}` +
		`\x{2030}-\x{205e}\x{2060}-\x{2fff}\x{3001}-\x{fefe}\x{ff00}-\x{10ffff}`
)

// translate converts a regular expression from the syntax of ECMA-262 to Go's. A lookahead becomes a group with a
// reserved name.
func translate(source string) string {
	var b strings.Builder
	for inClass := false; source != ""; {
		n, text := 1, source[:1]
		switch has := func(prefix string) bool { return strings.HasPrefix(source, prefix) }; {
		case has(`\s`), has(`\S`):
			n = 2
			text = spaces
			if has(`\S`) {
				text = notSpaces
			}
			if !inClass {
				text = "[" + text + "]"
			}
		case has(`\u{`):
			n, text = 2, `\x`
		case has(`\u`) && len(source) >= 6:
			n, text = 6, `\x{`+source[2:6]+`}`
		case has(`\c`) && len(source) >= 3:
			n, text = 3, fmt.Sprintf(`\x%02x`, source[2]%32)
		case has(`\`) && len(source) >= 2:
			n, text = 2, source[:2]
		case inClass:
			inClass = !has("]")
		case has("[^]"):
			n, text = 3, `(?s:.)`
		case has("["):
			inClass = true
		case has("."):
			text = `[^\n\r\x{2028}\x{2029}]`
		case has("(?="):
			n, text = 3, "(?P<_lookahead>"
		case has("(?!"):
			n, text = 3, "(?P<_negative_lookahead>"
		}
		b.WriteString(text)
		source = source[n:]
	}
	return b.String()
}

// pattern returns the texts that contain a match of a regular expression.
func (m *machine) pattern(source string) (*term, error) {
	if t := m.patterns[source]; t != nil {
		return t, nil
	} else if len(source) > maxPatternBytes {
		return nil, errors.New("it is too long")
	}
	// Parsing a Unicode class, or folding its case, costs far more than its few bytes suggest.
	m.spend(2*len(source) + 1000*strings.Count(strings.ToLower(source), `\p`))
	if strings.Contains(source, "(?i") {
		m.spend(20_000 * strings.Count(source, "["))
	}
	re, err := syntax.Parse(translate(source), syntax.Perl)
	if err != nil {
		return nil, err
	} else if usesWordBoundary(re) {
		return nil, errors.New("word boundaries and multi-line anchors are not supported")
	}
	search := m.instruction(instruction{op: matchEither})
	search.next = m.compilePattern(re.Simplify(), &instruction{op: matchRest})
	search.alt = m.instruction(instruction{ranges: []rune{0, unicode.MaxRune}, next: search})
	m.patterns[source] = m.expand(search, true)
	return m.patterns[source], nil
}

func usesWordBoundary(re *syntax.Regexp) bool {
	return re.Op == syntax.OpWordBoundary || re.Op == syntax.OpNoWordBoundary || re.Op == syntax.OpBeginLine ||
		re.Op == syntax.OpEndLine || slices.ContainsFunc(re.Sub, usesWordBoundary)
}

func (m *machine) instruction(i instruction) *instruction {
	m.retain(64)
	return &i
}

// compilePattern returns the instructions that match re and then continue with next.
func (m *machine) compilePattern(re *syntax.Regexp, next *instruction) *instruction {
	m.enter()
	defer m.leave()
	either := func(a, b *instruction) *instruction {
		return m.instruction(instruction{op: matchEither, next: a, alt: b})
	}
	switch re.Op {
	case syntax.OpLiteral:
		for _, c := range slices.Backward(re.Rune) {
			ranges := []rune{c, c}
			for f := unicode.SimpleFold(c); re.Flags&syntax.FoldCase != 0 && f != c; f = unicode.SimpleFold(f) {
				ranges = append(ranges, f, f)
			}
			slices.Sort(ranges)
			next = m.instruction(instruction{ranges: ranges, next: next})
		}
	case syntax.OpCharClass, syntax.OpNoMatch:
		return m.instruction(instruction{ranges: re.Rune, next: next})
	case syntax.OpAnyChar:
		return m.instruction(instruction{ranges: []rune{0, unicode.MaxRune}, next: next})
	case syntax.OpAnyCharNotNL:
		return m.instruction(instruction{ranges: []rune{0, '\n' - 1, '\n' + 1, unicode.MaxRune}, next: next})
	case syntax.OpBeginText:
		return m.instruction(instruction{op: matchBegin, next: next})
	case syntax.OpEndText:
		return m.instruction(instruction{op: matchEnd, next: next})
	case syntax.OpCapture:
		if op, ok := lookaheads[re.Name]; ok {
			ahead := m.compilePattern(re.Sub[0], &instruction{op: matchRest})
			return m.instruction(instruction{op: op, next: next, alt: ahead})
		}
		return m.compilePattern(re.Sub[0], next)
	case syntax.OpQuest:
		return either(m.compilePattern(re.Sub[0], next), next)
	case syntax.OpStar, syntax.OpPlus:
		loop := either(nil, next)
		loop.next = m.compilePattern(re.Sub[0], loop)
		if re.Op == syntax.OpPlus {
			return loop.next
		}
		return loop
	case syntax.OpConcat:
		for _, sub := range slices.Backward(re.Sub) {
			next = m.compilePattern(sub, next)
		}
	case syntax.OpAlternate:
		choice := m.compilePattern(re.Sub[0], next)
		for _, sub := range re.Sub[1:] {
			choice = either(m.compilePattern(sub, next), choice)
		}
		return choice
	}
	return next
}

var lookaheads = map[string]operation{"_lookahead": matchBoth, "_negative_lookahead": matchUnless}

// expand returns the language of an instruction, by following it up to the next characters.
func (m *machine) expand(i *instruction, atBegin bool) (t *term) {
	switch {
	case i.expanded != nil && (!atBegin || i.op == matchChar):
		return i.expanded
	case i.op == matchChar:
		i.expanded = m.newTerm(term{kind: charTerm, char: i})
		return i.expanded
	case i.op == matchRest:
		return m.everything
	case i.op == matchBegin && !atBegin:
		return m.nothing
	case i.expanding: // A loop has matched the empty text.
		m.cycles++
		return m.nothing
	}
	m.enter()
	defer m.leave()
	cycles := m.cycles
	i.expanding = true
	t = m.expand(i.next, atBegin)
	switch i.op {
	case matchEither:
		t = m.anyOf(t, m.expand(i.alt, atBegin))
	case matchBoth:
		t = m.allOf(t, m.expand(i.alt, atBegin))
	case matchUnless:
		t = m.allOf(t, m.complement(m.expand(i.alt, atBegin)))
	case matchEnd:
		if t.nullable {
			t = m.literal("")
		} else {
			t = m.nothing
		}
	}
	i.expanding = false
	if !atBegin && m.cycles == cycles {
		i.expanded = t
	}
	return t
}

const (
	leapYear   = `(?:\d\d(?:0[48]|[2468][048]|[13579][26])|(?:0[48]|[2468][048]|[13579][26])00)`
	dateFormat = `(?:(?!0000)\d{4}-(?:(?:0[1-9]|1[0-2])-(?:0[1-9]|1\d|2[0-8])|(?:0[13-9]|1[0-2])-(?:29|30)|` +
		`(?:0[13578]|1[02])-31)|` + leapYear + `-02-29)`
	clock      = `(?:[01]\d|2[0-3]):[0-5]\d`
	timeFormat = clock + `:[0-5]\d(?:\.\d{1,9})?(?:Z|[+-]` + clock + `)`
	timeSpan   = `T(?:\d+H(?:\d+M(?:\d+S)?)?|\d+M(?:\d+S)?|\d+S)`
	octet      = `(?:25[0-5]|2[0-4]\d|1\d\d|[1-9]?\d)`
	hexDigit   = `[0-9a-fA-F]`
	ipv4       = octet + `(?:\.` + octet + `){3}`
	uuidHead   = hexDigit + `{8}-` + hexDigit + `{4}-`
	uuidTail   = hexDigit + `{3}-[89abAB]` + hexDigit + `{3}-` + hexDigit + `{12}`
	group      = hexDigit + `{1,4}`
	label      = `[a-zA-Z0-9](?:-?[a-zA-Z0-9]){0,30}`
	hostname   = `(?:` + label + `\.){0,3}[a-zA-Z](?:-?[a-zA-Z0-9]){0,30}`
	uriChar    = `(?:[\w.~!$&'()*+,;=:@/-]|%` + hexDigit + `{2})`
	uriTail    = `(?:\?(?:` + uriChar + `|\?)*)?(?:#` + uriChar + `*)?`
	uriFormat  = `[a-z][a-z0-9+.-]*://(?:` + hostname + `|` + ipv4 + `)(?::[1-9]\d{0,3})?` +
		`(?:/` + uriChar + `*)?` + uriTail
)

// formats holds a pattern for each format of a string. Some cover only the usual spellings of their format.
var formats = map[string]string{
	"date": dateFormat, "time": timeFormat, "date-time": dateFormat + "T" + timeFormat,
	"duration": `P(?:\d+W|(?:\d+Y(?:\d+M(?:\d+D)?)?|\d+M(?:\d+D)?|\d+D)(?:` + timeSpan + `)?|` + timeSpan + `)`,
	"email":    `[a-zA-Z0-9]+(?:[._+-][a-zA-Z0-9]+)*@(?:` + label + `\.){1,3}[a-zA-Z]{2,24}`,
	"hostname": hostname, "uri": uriFormat, "uri-reference": uriFormat + `|(?:/[\w.~-]+)+/?` + uriTail,
	"uuid":  hexDigit + `{8}(?:-` + hexDigit + `{4}){3}-` + hexDigit + `{12}`,
	"uuid1": uuidHead + "1" + uuidTail, "uuid4": uuidHead + "4" + uuidTail, "uuid7": uuidHead + "7" + uuidTail,
	"ipv4": ipv4, "ipvanyaddress": ipv4,
	"base64": `(?:[A-Za-z0-9+/]{4})*(?:[A-Za-z0-9+/]{2}==|[A-Za-z0-9+/]{3}=)?`,
	// An address with "::" has at most seven groups.
	"ipv6": group + `(?::` + group + `){7}|(?!(?::*` + hexDigit + `+(?::|$)){8})` +
		`(?:` + group + `(?::` + group + `)*)?::(?:` + group + `(?::` + group + `)*)?`,
}

// anyString lists the formats that every string has, or that describe numbers.
var anyString = []string{"password", "binary", "path", "int32", "int64", "float", "double"}
