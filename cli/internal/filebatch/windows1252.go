package filebatch

import (
	"strings"
	"unicode/utf8"

	"golang.org/x/text/encoding/charmap"
)

// fromWindows1252 decodes a text that seems to be in the encoding in which Excel saves CSV in Western Europe and the
// Americas. It reports false for UTF-8 with some damaged lines, and for bytes that the encoding does not define.
func fromWindows1252(text string) (string, bool) {
	// Two characters of Windows-1252 can form a valid UTF-8 sequence, but they rarely do.
	const invalidPerAccident = 10
	invalid, multibyte := 0, 0
	for rest := text; rest != ""; {
		c, size := utf8.DecodeRuneInString(rest)
		if size > 1 {
			multibyte++
		} else if c == utf8.RuneError {
			invalid++
		}
		rest = rest[size:]
	}
	if invalid <= invalidPerAccident*multibyte {
		return "", false
	}
	decoded, err := charmap.Windows1252.NewDecoder().String(text)
	return decoded, err == nil && !strings.ContainsRune(decoded, utf8.RuneError)
}

// firstNonASCIIWord returns a word by which the user can tell whether the encoding was guessed correctly.
func firstNonASCIIWord(text string) string {
	isSeparator := func(c rune) bool { return c <= ' ' || strings.ContainsRune(`,;|"`, c) }
	for word := range strings.FieldsFuncSeq(text, isSeparator) {
		if utf8.RuneCountInString(word) < len(word) {
			return word
		}
	}
	return ""
}
