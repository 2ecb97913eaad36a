package textfile

import (
	"bytes"
	"slices"
	"unicode/utf8"
)

// signatures start the formats whose files may look like text otherwise.
var signatures = []string{
	"%PDF-", "%!PS", "\x1f\x8b", "PK\x03\x04", "\x89PNG", "\xff\xd8\xff", "GIF87a", "GIF89a", "\x93NUMPY",
}

// IsBinary reports whether a file is known to be no text. It then has the signature of another format, or control
// characters that text does not use, together with a second sign, or many runs of zero bytes. A text in another
// encoding is not binary, and neither is a log in which a crash has left a run of zero bytes.
func IsBinary(data []byte) bool {
	if hasSignature(data) {
		return true
	}
	if hasUTF16Mark(data) || bytes.IndexByte(data, 0) < 0 && utf8.Valid(data) {
		return false
	}
	controls := 0
	for _, char := range data {
		if char != 0 && (char < '\a' || char > '\r' && char < ' ' && char != '\x1a' && char != '\x1b') {
			controls++
		}
	}
	const textPerControl = 20 // One in eleven random bytes is such a character.
	isDense := controls*textPerControl > len(data)
	if controls == 0 {
		return isSparse(data)
	}
	return hasLoneZero(data) || !utf8.Valid(data) && (isDense || bytes.IndexByte(data, 0) >= 0)
}

// isSparse reports whether runs of zero bytes cut a file into pieces that are too short for text, as in a raw array of
// floats that are 0 or 1. Such an array has no control characters.
func isSparse(data []byte) bool {
	const shortestText = 8
	pieces, size := 0, 0
	for piece := range bytes.SplitSeq(data, []byte{0}) {
		if len(piece) > 0 {
			pieces++
			size += len(piece)
		}
	}
	return pieces > 1 && size < pieces*shortestText && !utf8.Valid(data) && !hasLoneZero(data)
}

func hasSignature(data []byte) bool {
	const tarMagicAt = 257
	magic := data[min(tarMagicAt, len(data)):] // Its zero byte tells it from a text about mustard.
	return slices.ContainsFunc(signatures, func(s string) bool { return bytes.HasPrefix(data, []byte(s)) }) ||
		bytes.HasPrefix(magic, []byte("ustar\x00")) || bytes.HasPrefix(magic, []byte("ustar  \x00"))
}

func hasUTF16Mark(data []byte) bool {
	return bytes.HasPrefix(data, []byte("\xff\xfe")) || bytes.HasPrefix(data, []byte("\xfe\xff"))
}

// hasLoneZero reports whether some zero byte is between two others that are not, as in UTF-16.
func hasLoneZero(data []byte) bool {
	for {
		i := bytes.IndexByte(data, 0)
		if i < 0 {
			return false
		}
		rest := bytes.TrimLeft(data[i:], "\x00")
		if i > 0 && len(rest) > 0 && len(rest) == len(data)-i-1 {
			return true
		}
		data = rest
	}
}

// FillHoles returns a text with a space for each run of zero bytes, as a crash or a truncation leaves them in a log.
// If the zero bytes may be part of the text's encoding, it returns the text as it is.
func FillHoles(data []byte) []byte {
	if bytes.IndexByte(data, 0) < 0 || hasUTF16Mark(data) || hasLoneZero(data) {
		return data
	}
	return bytes.Join(bytes.FieldsFunc(data, func(r rune) bool { return r == 0 }), []byte(" "))
}
