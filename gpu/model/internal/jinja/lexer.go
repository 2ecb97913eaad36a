package jinja

import (
	"regexp"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"
)

type tokenKind uint8

const (
	endToken tokenKind = iota
	textToken
	nameToken
	stringToken
	numberToken
	symbolToken // an operator or a tag delimiter
)

type token struct {
	kind tokenKind
	text string
	line int
}

var (
	rawBegin = regexp.MustCompile(`^\s*raw\s*(?:-%}\s*|%})`)
	rawEnd   = regexp.MustCompile(`{%([-+]?)\s*endraw\s*(?:\+%}|-%}\s*|%}\n?)`)
	numeral  = regexp.MustCompile(`^(?:0[xX][\da-fA-F_]+|\d+(?:_\d+)*(?:\.\d+)?(?:[eE][-+]?\d+)?)`)
	newlines = strings.NewReplacer("\r\n", "\n", "\r", "\n")
)

// isSpace is Python's str.isspace.
func isSpace(r rune) bool { return unicode.IsSpace(r) || r >= 0x1c && r <= 0x1f }

type lexer struct {
	rest        string
	line        int
	atLineStart bool
	tokens      []token
}

func lex(source string) []token {
	l := lexer{rest: strings.TrimSuffix(newlines.Replace(source), "\n"), line: 1, atLineStart: true}
	for l.rest != "" {
		l.textAndTag()
	}
	return append(l.tokens, token{endToken, "the end of the template", l.line})
}

func (l *lexer) take(n int) (taken string) {
	taken = l.rest[:n]
	l.rest = l.rest[n:]
	if n > 0 {
		l.line, l.atLineStart = l.line+strings.Count(taken, "\n"), taken[n-1] == '\n'
	}
	return taken
}

func (l *lexer) emit(kind tokenKind, text string) {
	l.tokens = append(l.tokens, token{kind, text, l.line})
}

func (l *lexer) skipSpace() { l.take(len(l.rest) - len(strings.TrimLeftFunc(l.rest, isSpace))) }

// text emits the n bytes before a tag, without the whitespace that the tag's sign or lstrip_blocks removes.
func (l *lexer) text(n int, sign string, isBlock bool) {
	atLineStart := l.atLineStart
	text := l.take(n)
	lineStart := strings.LastIndexByte(text, '\n') + 1
	if sign == "-" {
		text = strings.TrimRightFunc(text, isSpace)
	} else if sign == "" && isBlock && (lineStart > 0 || atLineStart) &&
		strings.TrimLeftFunc(text[lineStart:], isSpace) == "" {
		text = text[:lineStart]
	}
	if text != "" {
		l.emit(textToken, text)
	}
}

func (l *lexer) textAndTag() {
	at := 0
	for at+1 < len(l.rest) && (l.rest[at] != '{' || !strings.Contains("{%#", l.rest[at+1:at+2])) {
		at++
	}
	if at+1 >= len(l.rest) {
		l.text(len(l.rest), "", false)
		return
	}
	open, sign := l.rest[at:at+2], ""
	if after := l.rest[at+2:]; after != "" && (after[0] == '-' || after[0] == '+') {
		sign = after[:1]
	}
	l.text(at, sign, open != "{{")
	l.take(2 + len(sign))
	switch raw := rawBegin.FindString(l.rest); {
	case open == "{#":
		comment, _, closed := strings.Cut(l.rest, "#}")
		if !closed {
			fail("line %d: the comment is not closed", l.line)
		}
		l.take(len(comment) + 2)
		l.trimAfterTag(comment, true)
	case open == "{{":
		l.tag(open, "}}")
	case raw != "":
		l.take(len(raw))
		end := rawEnd.FindStringSubmatchIndex(l.rest)
		if end == nil {
			fail("line %d: raw has no endraw", l.line)
		}
		l.text(end[0], l.rest[end[2]:end[3]], true)
		l.take(end[1] - end[0])
	default:
		l.tag(open, "%}")
	}
}

// trimAfterTag skips the whitespace that trim_blocks or the sign at the end of a tag's content removes.
func (l *lexer) trimAfterTag(content string, isBlock bool) {
	if strings.HasSuffix(content, "-") {
		l.skipSpace()
	} else if isBlock && !strings.HasSuffix(content, "+") && strings.HasPrefix(l.rest, "\n") {
		l.take(1)
	}
}

func (l *lexer) tag(open, end string) {
	l.emit(symbolToken, open)
	for braces := 0; ; {
		l.skipSpace()
		if l.rest == "" {
			fail("line %d: %s is not closed", l.line, open)
		}
		for _, sign := range []string{"", "-", "+"} {
			if braces <= 0 && strings.HasPrefix(l.rest, sign) && strings.HasPrefix(l.rest[len(sign):], end) {
				l.emit(symbolToken, end)
				l.take(len(sign) + 2)
				l.trimAfterTag(sign, end == "%}")
				return
			}
		}
		if l.rest[0] == '{' {
			braces++
		} else if l.rest[0] == '}' {
			braces--
		}
		l.word()
	}
}

func (l *lexer) word() {
	notInName := func(r rune) bool { return r != '_' && !unicode.IsLetter(r) && !unicode.IsDigit(r) }
	switch first, _ := utf8.DecodeRuneInString(l.rest); {
	case first == '"' || first == '\'':
		l.quoted()
	case first >= '0' && first <= '9':
		l.emit(numberToken, l.take(len(numeral.FindString(l.rest[:min(len(l.rest), 400)]))))
	case !notInName(first):
		n := strings.IndexFunc(l.rest, notInName)
		if n < 0 {
			n = len(l.rest)
		}
		l.emit(nameToken, l.take(n))
	case len(l.rest) > 1 && strings.Contains(" // ** == != <= >= ", " "+l.rest[:2]+" "):
		l.emit(symbolToken, l.take(2))
	case strings.ContainsRune("+-*/%~[](){}<>=.:|,", first):
		l.emit(symbolToken, l.take(1))
	default:
		fail("line %d: unexpected character %q", l.line, first)
	}
}

// quoted reads a string literal. As in Python, an unknown escape sequence keeps its backslash.
func (l *lexer) quoted() {
	var b strings.Builder
	quote, rest := l.rest[0], l.rest[1:]
	for rest != "" && rest[0] != quote {
		if rest[0] != '\\' || len(rest) == 1 {
			b.WriteByte(rest[0])
			rest = rest[1:]
		} else if rest[1] == '\n' {
			rest = rest[2:]
		} else if r, _, tail, err := strconv.UnquoteChar(rest, rest[1]); err == nil {
			b.WriteRune(r)
			rest = tail
		} else {
			b.WriteByte('\\')
			rest = rest[1:]
		}
	}
	if rest == "" {
		fail("line %d: the string is not closed", l.line)
	}
	l.emit(stringToken, b.String())
	l.take(len(l.rest) - len(rest) + 1)
}
