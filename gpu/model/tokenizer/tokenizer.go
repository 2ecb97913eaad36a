// Package tokenizer converts between text and the tokens of a language model.
//
// It implements SentencePiece-style and byte-level BPE, from GGUF files and llama2.c tokenizer files. A Tokenizer is
// safe for concurrent use.
package tokenizer

import (
	"slices"
	"strings"
	"unicode/utf8"

	"idlemesh/gpu/model/internal/subword"
)

// None is the ID of an absent token.
const None = -1

// A Tokenizer converts text to tokens and back.
type Tokenizer struct {
	// Begin is the BOS token to put before every text, or None.
	Begin int32
	// End is the EOS token, or None.
	End int32
	// AddsEnd is true if the EOS token must be appended to a text before computing its embedding.
	AddsEnd bool
	// Template is the Jinja chat template, or "" if the file has none.
	Template string
	// ToolTemplate replaces Template in conversations with tools, unless it is empty.
	ToolTemplate string
	// Suppressed lists the tokens that must never be generated, such as those that delimit audio in a prompt.
	Suppressed []int32

	pieces            []string
	ids               map[string]int32
	stopTokens        []int32          // tokens that end generation
	bytes             []int32          // token of each single byte
	special           subword.Literals // special tokens, which are never merged
	tokenTypes        []int64          // GGUF token types, if the file has them
	bosText           string           // text of the BOS token, even if it is not added
	stripAfterSpecial bool             // whether whitespace after a special token is dropped

	scores         []float32           // SentencePiece merge priority of each token
	ranks          map[string]int32    // merge ranks, which replace the scores unless they are nil
	stored         []string            // the pieces as the merges spell them
	byteDecoder    subword.ByteDecoder // inverse of the byte-level encoding
	words          []*subword.Pattern  // pre-tokenizer; merges never cross its word boundaries
	ignoreMerges   bool                // whether a word in the vocabulary is used without applying merges
	addSpacePrefix bool                // whether a space is prepended when encoding and removed when decoding
}

// Ends reports whether token ends generation.
func (t *Tokenizer) Ends(token int32) bool { return slices.Contains(t.stopTokens, token) }

// SpecialText returns the text of the BOS and EOS tokens, for chat templates.
func (t *Tokenizer) SpecialText() (begin, end string) { return t.bosText, t.Decode(t.End, t.End) }

// Encode returns the tokens of text, without BOS.
func (t *Tokenizer) Encode(text string) []int32 {
	var tokens []int32
	for len(text) > 0 {
		end, special := t.special.Find(text)
		plain := text[:end]
		if t.byteDecoder == nil { // SentencePiece treats its space marker as a space.
			plain = strings.ReplaceAll(plain, "▁", " ")
		}
		if t.addSpacePrefix && plain != "" {
			plain = " " + plain
		}
		for _, word := range preTokenize(plain, t.words) {
			tokens = append(tokens, t.encodeWord(word)...)
		}
		if special != "" {
			tokens = append(tokens, t.ids[special])
		}
		text = text[end+len(special):]
		if t.stripAfterSpecial && special != "<unk>" && special != "<s>" && special != "<|endoftext|>" {
			text = strings.TrimLeft(text, " \t\n\v\f\r")
		}
	}
	return tokens
}

func (t *Tokenizer) encodeWord(word string) []int32 {
	tokens := t.initialTokens(word)
	if t.ignoreMerges {
		var piece strings.Builder
		for _, id := range tokens {
			piece.WriteString(t.pieces[id])
		}
		if id, ok := t.ids[piece.String()]; ok {
			return []int32{id}
		}
	}
	if len(tokens) > longWord {
		return t.mergeInRuns(tokens)
	}
	return subword.MergeBPE(tokens, t.lookupMerge)
}

// preTokenize divides text into words with each pattern in turn.
func preTokenize(text string, patterns []*subword.Pattern) []string {
	words := []string{text}
	for _, p := range patterns {
		var next []string
		for _, w := range words {
			for segment := range p.Segments(w) {
				next = append(next, segment)
			}
		}
		words = next
	}
	return words
}

// initialTokens returns the token of each character, falling back to byte tokens.
func (t *Tokenizer) initialTokens(text string) []int32 {
	var tokens []int32
	for len(text) > 0 {
		_, n := utf8.DecodeRuneInString(text)
		if id, ok := t.ids[text[:n]]; ok && t.byteDecoder == nil {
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

// lookupMerge returns the token that a and b merge into, and the priority of that merge.
func (t *Tokenizer) lookupMerge(a, b int32) (id int32, score float32, ok bool) {
	if t.ranks != nil {
		rank, ok := t.ranks[t.stored[a]+" "+t.stored[b]]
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

// Decode returns the text of a token, given the token that precedes it. The text omits control characters.
func (t *Tokenizer) Decode(before, token int32) string {
	if token < 0 || int(token) >= len(t.pieces) {
		return ""
	}
	piece := t.pieces[token]
	if t.byteDecoder != nil && !t.isSpecial(int(token)) {
		piece = t.byteDecoder.Decode(piece)
	}
	if t.addSpacePrefix && before == t.Begin {
		piece = strings.TrimPrefix(piece, " ")
	}
	if len(piece) == 1 && !printable(piece[0]) {
		return ""
	}
	return piece
}

// printable reports whether a byte is safe to write to a terminal. Bytes above 127 are parts of UTF-8 characters.
func printable(b byte) bool { return b >= ' ' && b != 0x7f || b >= '\t' && b <= '\r' }
