package hftokenizer

import (
	"fmt"
	"strings"
	"unicode"

	"golang.org/x/text/unicode/norm"

	"idlemesh/gpu/model/internal/subword"
	"idlemesh/gpu/model/internal/tokenizerjson"
)

type normalizer func(text string) string

// maxReplacement is the longest text, in bytes, that one step may put in place of a character.
const maxReplacement = 64

func (t *Tokenizer) normalize(text string) (string, error) {
	size := len(text)
	for _, step := range t.normalizers {
		text = step(text)
		if err := checkGrowth(size, text); err != nil {
			return "", err
		}
	}
	return text, nil
}

var normalForms = map[string]norm.Form{"NFC": norm.NFC, "NFD": norm.NFD, "NFKC": norm.NFKC, "NFKD": norm.NFKD}

func newNormalizer(s tokenizerjson.Step) (normalizer, error) {
	if form, ok := normalForms[s.Type]; ok {
		return form.String, nil
	}
	switch s.Type {
	case "BertNormalizer":
		return func(text string) string { return normalizeBERT(&s, text) }, nil
	case "Lowercase":
		return lowercase, nil
	case "StripAccents":
		return func(text string) string { return remove(text, unicode.M) }, nil
	case "Strip":
		return func(text string) string {
			if s.StripLeft {
				text = strings.TrimLeftFunc(text, unicode.IsSpace)
			}
			if s.StripRight {
				text = strings.TrimRightFunc(text, unicode.IsSpace)
			}
			return text
		}, nil
	case "Prepend":
		return func(text string) string {
			if text == "" {
				return ""
			}
			return s.Prepend + text
		}, nil
	case "Replace":
		return newReplacer(s)
	case "Precompiled":
		return newCharsMap(s.CharsMap)
	}
	return nil, errUnsupported
}

func newReplacer(s tokenizerjson.Step) (normalizer, error) {
	if len(s.Content) > maxReplacement {
		return nil, fmt.Errorf("a replacement of %d bytes exceeds the limit of %d", len(s.Content), maxReplacement)
	}
	pattern, err := subword.Compile(s.Regex())
	return func(text string) string {
		var b strings.Builder
		for segment, matched := range pattern.Segments(text) {
			if matched {
				segment = s.Content
			}
			b.WriteString(segment)
		}
		return b.String()
	}, err
}

// lowercase uses the full case mapping, which differs from Go's simple one only in keeping the dot of İ.
func lowercase(text string) string { return strings.ToLower(strings.ReplaceAll(text, "İ", "i\u0307")) }

func remove(text string, class *unicode.RangeTable) string {
	return strings.Map(func(r rune) rune {
		if unicode.Is(class, r) {
			return -1
		}
		return r
	}, text)
}

func normalizeBERT(s *tokenizerjson.Step, text string) string {
	var b strings.Builder
	for _, r := range text {
		control := r == unicode.ReplacementChar || unicode.In(r, unicode.Cc, unicode.Cf, unicode.Co)
		switch {
		case s.CleanText && control && r != '\t' && r != '\n' && r != '\r':
		case s.CleanText && unicode.IsSpace(r):
			b.WriteByte(' ')
		case s.ChineseChars && isIdeograph(r):
			b.WriteString(" " + string(r) + " ")
		default:
			b.WriteRune(r)
		}
	}
	text = b.String()
	if s.StripAccents == nil && s.Lowercase || s.StripAccents != nil && *s.StripAccents {
		text = remove(norm.NFD.String(text), unicode.Mn)
	}
	if s.Lowercase {
		text = lowercase(text)
	}
	return text
}

// isIdeograph reports whether r is in one of the CJK blocks whose characters BERT treats as separate words.
func isIdeograph(r rune) bool {
	for _, block := range [...][2]rune{
		{0x3400, 0x4dbf}, {0x4e00, 0x9fff}, {0xf900, 0xfaff}, {0x20000, 0x2a6df}, {0x2a700, 0x2b81f},
		{0x2b920, 0x2ceaf}, {0x2f800, 0x2fa1f},
	} {
		if r <= block[1] {
			return r >= block[0]
		}
	}
	return false
}
