// Package subword holds the algorithms that the tokenizers of GGUF files and of tokenizer.json share.
//
// These are BPE merging, pre-tokenizer patterns, the byte-level alphabet and the search for special tokens. Once built,
// every type is safe for concurrent use.
package subword

import "strings"

// ByteAlphabet returns GPT-2's byte-level encoding of the 256 byte values: printable bytes stand for themselves, and
// the others map to code points from 256 on.
func ByteAlphabet() []string {
	var names []string
	next := rune(256)
	for b := range rune(256) {
		if b >= '!' && b <= '~' || b >= '¡' && b <= '¬' || b >= '®' && b <= 'ÿ' {
			names = append(names, string(b))
			continue
		}
		names = append(names, string(next))
		next++
	}
	return names
}

// A ByteDecoder is the inverse of ByteAlphabet.
type ByteDecoder map[rune]byte

// NewByteDecoder returns the decoder for ByteAlphabet.
func NewByteDecoder() ByteDecoder {
	d := ByteDecoder{}
	for b, name := range ByteAlphabet() {
		d[[]rune(name)[0]] = byte(b)
	}
	return d
}

// Decode returns the bytes that a token stands for. A token with a character outside the alphabet stands for itself.
func (d ByteDecoder) Decode(token string) string {
	b := make([]byte, 0, len(token))
	for _, r := range token {
		c, ok := d[r]
		if !ok {
			return token
		}
		b = append(b, c)
	}
	return string(b)
}

// Literals finds tokens that match text literally. The zero value has none.
type Literals struct{ byFirstByte [256][]string }

// Add adds a token, unless it is empty.
func (l *Literals) Add(token string) {
	if token != "" {
		l.byFirstByte[token[0]] = append(l.byFirstByte[token[0]], token)
	}
}

// Find returns the position and text of the leftmost, longest token in text, or len(text) and "" if there is none.
func (l *Literals) Find(text string) (at int, token string) {
	for at := range len(text) {
		for _, m := range l.byFirstByte[text[at]] {
			if len(m) > len(token) && strings.HasPrefix(text[at:], m) {
				token = m
			}
		}
		if token != "" {
			return at, token
		}
	}
	return len(text), ""
}
