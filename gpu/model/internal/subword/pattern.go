package subword

import (
	"fmt"
	"iter"
	"regexp"
	"strings"
	"unicode"
	"unicode/utf8"
)

// GPT2Pattern is the pre-tokenizer pattern of GPT-2, which is the default of byte-level BPE.
const GPT2Pattern = `'s|'t|'re|'ve|'m|'ll|'d| ?\p{L}+| ?\p{N}+| ?[^\s\p{L}\p{N}]+` + SpaceRuns

// SpaceRuns ends most pre-tokenizer patterns. It matches a run of whitespace, but leaves the last character of the run
// to a word that follows. Go's regular expressions have no lookahead, so a Pattern implements this part itself.
const SpaceRuns = `|\s+(?!\S)|\s+`

// A Pattern is a regular expression in the dialect of tokenizer.json, in which \s, \d and \w cover all of Unicode.
type Pattern struct {
	re        *regexp.Regexp
	spaceRuns bool // whether the source ended in SpaceRuns; if so, re is anchored
}

// unicodeClasses holds the members of the character classes that are limited to ASCII in Go.
var unicodeClasses = map[rune]string{
	's': `\t-\r\x{85}\p{Z}`,
	'd': `\p{Nd}`,
	'w': `\p{L}\p{Nl}\p{M}\p{Nd}\p{Pc}\x{200c}\x{200d}\x{24b6}-\x{24e9}`,
}

const maxPatternBytes = 1 << 12

// Compile compiles a pattern. It rejects any lookaround other than a final SpaceRuns.
func Compile(source string) (*Pattern, error) {
	if len(source) > maxPatternBytes {
		return nil, fmt.Errorf("a pattern of %d bytes exceeds the limit of %d", len(source), maxPatternBytes)
	}
	body, spaceRuns := strings.CutSuffix(source, SpaceRuns)
	body = translate(body)
	if spaceRuns {
		body = `^(?:` + body + `)`
	}
	re, err := regexp.Compile(body)
	if err != nil {
		return nil, fmt.Errorf("unsupported pattern %.200q: %.200v", source, err)
	}
	return &Pattern{re, spaceRuns}, nil
}

// MustCompile is like Compile for a constant pattern, and panics on an error.
func MustCompile(source string) *Pattern {
	p, err := Compile(source)
	if err != nil {
		panic(err)
	}
	return p
}

// translate replaces the shorthand character classes with their Unicode members.
func translate(source string) string {
	var b strings.Builder
	escaped, inClass := false, false
	for _, r := range source {
		members, lower := unicodeClasses[unicode.ToLower(r)], unicode.IsLower(r)
		switch {
		case !escaped && r == '\\':
		case !escaped:
			inClass = r == '[' || inClass && r != ']'
			b.WriteRune(r)
		case members != "" && lower && inClass:
			b.WriteString(members)
		case members != "" && lower:
			b.WriteString("[" + members + "]")
		case members != "" && !inClass:
			b.WriteString("[^" + members + "]")
		default:
			b.WriteString(`\` + string(r))
		}
		escaped = !escaped && r == '\\'
	}
	return b.String()
}

// Segments divides text into matches and the gaps between them, and reports which is which. No segment is empty.
func (p *Pattern) Segments(text string) iter.Seq2[string, bool] {
	return func(yield func(segment string, matched bool) bool) {
		done := 0
		for start, end := range p.matches(text) {
			if start > done && !yield(text[done:start], false) || !yield(text[start:end], true) {
				return
			}
			done = end
		}
		if done < len(text) {
			yield(text[done:], false)
		}
	}
}

// matches yields the start and end of every match that is not empty.
func (p *Pattern) matches(text string) iter.Seq2[int, int] {
	return func(yield func(start, end int) bool) {
		if !p.spaceRuns {
			for _, m := range p.re.FindAllStringIndex(text, -1) {
				if m[0] < m[1] && !yield(m[0], m[1]) {
					return
				}
			}
			return
		}
		for at, n := 0, 0; at < len(text); at += n {
			if n = len(p.re.FindString(text[at:])); n == 0 {
				n = spaceRun(text[at:])
			}
			if n == 0 {
				_, n = utf8.DecodeRuneInString(text[at:])
			} else if !yield(at, at+n) {
				return
			}
		}
	}
}

// spaceRun returns the length of the match of SpaceRuns at the start of text.
func spaceRun(text string) int {
	n := len(text) - len(strings.TrimLeftFunc(text, unicode.IsSpace))
	if _, last := utf8.DecodeLastRuneInString(text[:n]); n < len(text) && n > last {
		return n - last
	}
	return n
}
