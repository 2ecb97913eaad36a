package hftokenizer

import (
	"iter"
	"strings"
	"unicode"
	"unicode/utf8"

	"idlemesh/gpu/model/internal/subword"
	"idlemesh/gpu/model/internal/tokenizerjson"
)

// addedTokens is a set of tokens that match text literally.
type addedTokens struct {
	literals subword.Literals
	byText   map[string]tokenizerjson.AddedToken
}

func (t *Tokenizer) addTokens(all []tokenizerjson.AddedToken) (err error) {
	t.raw.byText, t.normalized.byText = map[string]tokenizerjson.AddedToken{}, map[string]tokenizerjson.AddedToken{}
	for _, a := range all {
		set, text := &t.raw, a.Content
		if a.Normalized {
			set = &t.normalized
			if text, err = t.normalize(text); err != nil {
				return err
			}
		}
		set.literals.Add(text)
		set.byText[text], t.special[a.ID] = a, a.Special
	}
	return nil
}

// A span is either an added token or the text between added tokens.
type span struct {
	text  string
	first bool // whether the text is at the start of the input
	added bool
	id    int32
}

func (s *addedTokens) split(text string) iter.Seq[span] {
	return func(yield func(span) bool) {
		done := 0
		for from := 0; ; {
			at, literal := s.literals.Find(text[from:])
			if literal == "" {
				break
			}
			a, start := s.byText[literal], from+at
			if from = start + len(literal); a.SingleWord && touchesWord(text[:start], text[from:]) {
				continue
			}
			before := text[min(done, start):start]
			if a.LStrip {
				before = strings.TrimRightFunc(before, unicode.IsSpace)
			}
			if before != "" && !yield(span{text: before, first: done == 0}) || !yield(span{added: true, id: a.ID}) {
				return
			}
			done = from
			if a.RStrip {
				done = len(text) - len(strings.TrimLeftFunc(text[from:], unicode.IsSpace))
			}
		}
		if done < len(text) {
			yield(span{text: text[done:], first: done == 0})
		}
	}
}

// touchesWord reports whether a word character ends the text before a token or starts the text after it.
func touchesWord(before, after string) bool {
	inWord := func(r rune, _ int) bool {
		return unicode.In(r, unicode.L, unicode.Nl, unicode.M, unicode.Nd, unicode.Pc, unicode.Join_Control)
	}
	return inWord(utf8.DecodeLastRuneInString(before)) || inWord(utf8.DecodeRuneInString(after))
}
