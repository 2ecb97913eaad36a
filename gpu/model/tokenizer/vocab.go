// Package tokenizer has the vocabularies of language models, which turn text into tokens and
// back: those of llama2.c and those in GGUF files, of the kinds of SentencePiece and of
// pairs of bytes.
//
// A Tokenizer may be used by many goroutines.
package tokenizer

import (
	"regexp"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"
)

// None stands where there is no token.
const None = -1

// A Tokenizer turns text into tokens and back.
type Tokenizer struct {
	// Begin is the token that begins every text, None where there is none.
	Begin int32
	// End is the token that ends a text, None where no model writes one.
	End int32
	// AddsEnd says that a text to embed is followed by End.
	AddsEnd bool
	// Template words a chat, in Jinja. It is empty where the file has none.
	Template string

	pieces []string
	ids    map[string]int32
	ends   []int32       // a model that writes one of these has ended its text
	bytes  []int32       // the tokens of single bytes
	marks  [256][]string // pieces that text may name and that are never joined, by their first byte
	kinds  []int64       // of pieces, as far as the file says
	begin  string        // the piece that begins a text, also where it is not added
	strips bool          // spaces after a mark are dropped

	scores  []float32        // joins the neighbours whose joint piece scores best
	ranks   map[string]int32 // or, where there are ranks, those that stand first
	spelled map[rune]byte    // what the characters of pieces stand for then
	words   *regexp.Regexp   // between which nothing is joined
	whole   bool             // a word that is a piece is not put together
	digits  bool             // spaces stay together before a digit, and not up to a line's end
	spaced  bool             // a text begins with a space that is not written
}

// Ends reports whether a model that writes the token has ended its text.
func (t *Tokenizer) Ends(token int32) bool { return slices.Contains(t.ends, token) }

// Borders returns the pieces that begin and end a text, as templates name them.
func (t *Tokenizer) Borders() (begin, end string) { return t.begin, t.Decode(t.End, t.End) }

// Encode returns the tokens of text, without Begin.
func (t *Tokenizer) Encode(text string) []int32 {
	var tokens []int32
	for len(text) > 0 {
		end, mark := t.mark(text)
		plain := text[:end]
		if t.ranks == nil { // SentencePiece cannot tell its sign for a space from one
			plain = strings.ReplaceAll(plain, "▁", " ")
		}
		if t.spaced && plain != "" {
			plain = " " + plain
		}
		for len(plain) > 0 {
			n := t.word(plain)
			tokens = append(tokens, t.encodeWord(plain[:n])...)
			plain = plain[n:]
		}
		if mark != "" {
			tokens = append(tokens, t.ids[mark])
		}
		text = text[end+len(mark):]
		if t.strips && mark != "<unk>" && mark != "<s>" && mark != "<|endoftext|>" {
			text = strings.TrimLeft(text, " \t\n\v\f\r")
		}
	}
	return tokens
}

// encodeWord returns the tokens of a word.
func (t *Tokenizer) encodeWord(word string) []int32 {
	tokens := t.split(word)
	if t.whole {
		var piece strings.Builder
		for _, id := range tokens {
			piece.WriteString(t.pieces[id])
		}
		if id, ok := t.ids[piece.String()]; ok {
			return []int32{id}
		}
	}
	return t.join(tokens)
}

// mark returns the first of the marks in text, the longest of those at one place, and where
// it begins.
func (t *Tokenizer) mark(text string) (int, string) {
	for at := range len(text) {
		mark := ""
		for _, m := range t.marks[text[at]] {
			if len(m) > len(mark) && strings.HasPrefix(text[at:], m) {
				mark = m
			}
		}
		if mark != "" {
			return at, mark
		}
	}
	return len(text), ""
}

// word returns the length of the first word in text.
func (t *Tokenizer) word(text string) int {
	if t.words == nil {
		return len(text)
	}
	n := len(t.words.FindString(text))
	if n == 0 {
		return len(text)
	}
	// Of spaces before a word the last belongs to it. The expression cannot look ahead.
	last, size := utf8.DecodeLastRuneInString(text[:n])
	together := last == '\n' || last == '\r'
	if t.digits {
		next, _ := utf8.DecodeRuneInString(text[n:])
		together = unicode.IsNumber(next)
	}
	if n < len(text) && n > size && !together && strings.TrimSpace(text[:n]) == "" {
		return n - size
	}
	return n
}

// split returns the tokens of each character, or of its bytes.
func (t *Tokenizer) split(text string) []int32 {
	var tokens []int32
	for len(text) > 0 {
		_, n := utf8.DecodeRuneInString(text)
		if id, ok := t.ids[text[:n]]; ok && t.ranks == nil {
			tokens = append(tokens, id)
		} else {
			for _, b := range []byte(text[:n]) {
				if id := t.bytes[b]; id != None {
					tokens = append(tokens, id)
				}
			}
		}
		text = text[n:]
	}
	return tokens
}

// joint returns the piece that two make together, and how good that is.
func (t *Tokenizer) joint(a, b int32) (id int32, score float32, ok bool) {
	if t.ranks != nil {
		rank, ok := t.ranks[t.pieces[a]+" "+t.pieces[b]]
		if !ok {
			return 0, 0, false
		}
		id, ok = t.ids[t.pieces[a]+t.pieces[b]]
		return id, -float32(rank), ok
	}
	if id, ok = t.ids[t.pieces[a]+t.pieces[b]]; !ok {
		return 0, 0, false
	}
	return id, t.scores[id], true
}

// Decode returns the text of a token that follows another. Control bytes are left
// out.
func (t *Tokenizer) Decode(before, token int32) string {
	if token < 0 || int(token) >= len(t.pieces) {
		return ""
	}
	piece := t.pieces[token]
	if t.spelled != nil && !t.named(int(token)) {
		piece = spell(t.spelled, piece)
	}
	if t.spaced && before == t.Begin {
		piece = strings.TrimPrefix(piece, " ")
	}
	if len(piece) == 1 && !printable(piece[0]) {
		return ""
	}
	return piece
}

// printable says whether a terminal should see a byte. Those above 127 are part of a
// character.
func printable(b byte) bool { return b >= ' ' && b != 0x7f || b >= '\t' && b <= '\r' }
