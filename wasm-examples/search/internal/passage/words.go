package passage

import (
	"strings"
	"unicode"
	"unicode/utf8"

	"golang.org/x/text/unicode/norm"
)

// A feature is the FNV-1a hash of a word. With 64 bits, even a large corpus has no two words with one hash.
type feature uint64

// words calls the callback for every lower-cased, stemmed word in text. An identifier yields its parts as well as the
// whole.
func words(text string, each func(feature)) {
	for i := 0; i < len(text); {
		if !letter(text[i]) {
			i++
			continue
		}
		start, all := i, byte(0)
		for ; i < len(text) && letter(text[i]); i++ {
			all |= text[i]
		}
		if all < utf8.RuneSelf {
			identifier(text[start:i], each)
		} else {
			unicodeWords(text[start:i], each)
		}
	}
}

// unicodeWords splits a text that is not ASCII at its punctuation. Without spaces, each character is a word.
// Normalising makes separate accents and ligatures, as in text from a PDF, match what people type.
func unicodeWords(text string, each func(feature)) {
	isWord := func(r rune) bool {
		if unicode.In(r, unicode.Han, unicode.Hiragana, unicode.Katakana, unicode.Thai) {
			each(stem(string(r)))
			return false
		}
		return unicode.In(r, unicode.Letter, unicode.Mark, unicode.Number)
	}
	for word := range strings.FieldsFuncSeq(norm.NFKC.String(text), func(r rune) bool { return !isWord(r) }) {
		identifier(strings.Map(foldNonASCII, word), each)
	}
}

// foldNonASCII leaves ASCII capitals, at which identifier splits.
func foldNonASCII(r rune) rune {
	if r < utf8.RuneSelf {
		return r
	}
	return unicode.ToLower(r)
}

func letter(b byte) bool {
	return b|0x20 >= 'a' && b|0x20 <= 'z' || b >= '0' && b <= '9' || b >= 0x80
}

func upper(b byte) bool { return b >= 'A' && b <= 'Z' }

func lower(b byte) bool { return b >= 'a' && b <= 'z' }

// identifier splits a camel-case name into words. For example, it splits fooBar and HTTPServer but leaves IPv4 whole.
// The caller has already split at underscores.
func identifier(id string, each func(feature)) {
	const longest = 64 // Longer strings are keys or encoded data, not words.
	if len(id) > longest || len(id) < 2 {
		return
	}
	start := 0
	for i := 1; i < len(id); i++ {
		next := upper(id[i]) && !upper(id[i-1])
		last := upper(id[i]) && i+2 < len(id) && lower(id[i+1]) && lower(id[i+2])
		if next || last {
			part(id[start:i], each)
			start = i
		}
	}
	if start > 0 {
		part(id[start:], each)
	}
	each(stem(id))
}

func part(id string, each func(feature)) {
	if len(id) > 1 {
		each(stem(id))
	}
}

// The stemmer strips these suffixes repeatedly, as long as at least four letters remain. For example, "resolver",
// "resolves" and "resolving" get the same stem.
var suffixes = [...]string{"ing", "ed", "er", "or", "ion", "s", "e", "ly"}

// stem returns the hash of a lower-cased word without its suffixes.
func stem(word string) feature {
	n := len(word)
	for again := true; again; {
		again = false
		for _, end := range &suffixes {
			if n-len(end) >= 4 && fold(word[n-1]) == end[len(end)-1] && suffix(word[:n], end) {
				n -= len(end)
				again = true
			}
		}
	}
	h := feature(14695981039346656037)
	for i := range n {
		h = (h ^ feature(fold(word[i]))) * 1099511628211
	}
	return h
}

func suffix(word string, end string) bool {
	for i := range len(end) {
		if fold(word[len(word)-len(end)+i]) != end[i] {
			return false
		}
	}
	return true
}

func fold(b byte) byte {
	if upper(b) {
		return b | 0x20
	}
	return b
}
