package hftokenizer

import (
	"cmp"
	"fmt"
	"regexp"
	"strings"
	"unicode/utf8"

	"idlemesh/gpu/model/internal/subword"
	"idlemesh/gpu/model/internal/tokenizerjson"
)

// A preTokenizer divides a text into words, none of them empty. The first parameter tells whether the text is at the
// start of the input.
type preTokenizer func(text string, first bool) []string

// punctuation holds the members of BERT's punctuation class, which includes the ASCII symbols.
const punctuation = `\p{P}$+<=>^|~\x60`

func newPreTokenizer(s tokenizerjson.Step) (preTokenizer, error) {
	switch s.Type {
	case "Split":
		return newSplitter(s.Regex(), s.Behavior, s.Invert)
	case "BertPreTokenizer":
		return newSplitter(`[`+punctuation+`]|[^\s`+punctuation+`]+`, "Removed", true)
	case "Whitespace":
		return newSplitter(`\w+|[^\w\s]+`, "Removed", true)
	case "WhitespaceSplit":
		return newSplitter(`\s`, "Removed", false)
	case "CharDelimiterSplit":
		return newSplitter(regexp.QuoteMeta(s.Delimiter), "Removed", false)
	case "Punctuation":
		return newSplitter(`[`+punctuation+`]`, cmp.Or(s.Behavior, "Isolated"), false)
	case "Digits":
		if s.IndividualDigits {
			return newSplitter(`\p{N}`, "Isolated", false)
		}
		return newSplitter(`\p{N}`, "Contiguous", false)
	case "Metaspace":
		return newMetaspace(s)
	case "ByteLevel":
		return newByteLevel(s)
	}
	return nil, errUnsupported
}

// joinRules tells, for each way to treat delimiters, whether a segment joins the word that the previous segment is in.
var joinRules = map[string]func(afterDelimiter, delimiter bool) bool{
	"Removed":            func(bool, bool) bool { return false },
	"Isolated":           func(bool, bool) bool { return false },
	"Contiguous":         func(afterDelimiter, delimiter bool) bool { return afterDelimiter == delimiter },
	"MergedWithPrevious": func(afterDelimiter, delimiter bool) bool { return !afterDelimiter && delimiter },
	"MergedWithNext":     func(afterDelimiter, delimiter bool) bool { return afterDelimiter && !delimiter },
}

// newSplitter returns a pre-tokenizer whose delimiters are the matches of a pattern or, with invert, all other text.
func newSplitter(source, behavior string, invert bool) (preTokenizer, error) {
	joins := joinRules[behavior]
	if joins == nil {
		return nil, fmt.Errorf("unknown behavior %.80q", behavior)
	}
	pattern, err := subword.Compile(source)
	return func(text string, _ bool) (words []string) {
		start, end, afterDelimiter := 0, 0, false
		for segment, matched := range pattern.Segments(text) {
			delimiter := matched != invert
			end += len(segment)
			switch {
			case delimiter && behavior == "Removed":
			case len(words) > 0 && joins(afterDelimiter, delimiter):
				words[len(words)-1] = text[start:end]
			default:
				words, start = append(words, segment), end-len(segment)
			}
			afterDelimiter = delimiter
		}
		return words
	}, err
}

// newMetaspace returns SentencePiece's pre-tokenizer, which marks the start of each word with a visible character.
func newMetaspace(s tokenizerjson.Step) (preTokenizer, error) {
	if utf8.RuneCountInString(s.Replacement) != 1 {
		return nil, fmt.Errorf("the replacement %.80q is not one character", s.Replacement)
	}
	split, err := newSplitter(regexp.QuoteMeta(s.Replacement), "MergedWithNext", false)
	scheme := s.Scheme()
	return func(text string, first bool) []string {
		text = strings.ReplaceAll(text, " ", s.Replacement)
		if (scheme == "always" || scheme == "first" && first) && !strings.HasPrefix(text, s.Replacement) {
			text = s.Replacement + text
		}
		if !tokenizerjson.On(s.Split) {
			return []string{text}
		}
		return split(text, first)
	}, err
}

// newByteLevel returns GPT-2's pre-tokenizer, which spells each byte of a word as one printable character.
func newByteLevel(s tokenizerjson.Step) (preTokenizer, error) {
	split, err := newSplitter(subword.GPT2Pattern, "Isolated", false)
	alphabet := subword.ByteAlphabet()
	return func(text string, first bool) []string {
		if tokenizerjson.On(s.AddPrefixSpace) && !strings.HasPrefix(text, " ") {
			text = " " + text
		}
		words := []string{text}
		if tokenizerjson.On(s.UseRegex) {
			words = split(text, first)
		}
		for i, w := range words {
			var b strings.Builder
			for _, c := range []byte(w) {
				b.WriteString(alphabet[c])
			}
			words[i] = b.String()
		}
		return words
	}, err
}
