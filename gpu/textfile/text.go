// Package textfile reads texts and tables as people save them, on the host and in modules.
//
// A text is in UTF-8, unless a byte order mark or the caller names another encoding. Nothing is guessed. Lines may end
// with LF, CRLF or CR. Readers are not safe for concurrent use.
package textfile

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"unicode/utf8"

	"golang.org/x/text/encoding"
	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

const bufferSize = 64 << 10

var (
	// ErrEncoding is the error for bytes that are invalid in the text's encoding.
	ErrEncoding = errors.New("the text is not UTF-8; save it as that, or name its true encoding with --encoding")
	// ErrBinary is the error for a zero byte, which no text has.
	ErrBinary = errors.New("this is not text; unpack it if it is compressed, or name its encoding with --encoding")
)

// NewReader returns a text without its byte order mark, and with a line feed for each line end. The encoding applies if
// there is no such mark, and nil means UTF-8. The caller must check that the result is UTF-8, because bytes that are
// invalid in the text's encoding stay invalid.
func NewReader(r io.Reader, e encoding.Encoding) io.Reader {
	buffered := bufio.NewReaderSize(r, bufferSize)
	start, _ := buffered.Peek(2) // Reading reports an error.
	return &lineFeedReader{from: transform.NewReader(buffered, newDecoder(start, e))}
}

// newDecoder returns the decoder for a text that starts with the given bytes.
func newDecoder(start []byte, e encoding.Encoding) transform.Transformer {
	var fallback transform.Transformer = transform.Nop
	if e != nil {
		fallback = e.NewDecoder()
	}
	if e == nil && !hasUTF16Mark(start) { // A text in UTF-8 may have replacement characters of its own.
		return unicode.BOMOverride(fallback)
	}
	return transform.Chain(unicode.BOMOverride(fallback), invalidMarker{})
}

// An invalidMarker turns the replacement characters that a decoder has written into invalid UTF-8, because the
// decoders of x/text cannot be told to fail.
type invalidMarker struct{ transform.NopResetter }

func (invalidMarker) Transform(dst, src []byte, atEOF bool) (nDst, nSrc int, err error) {
	return transform.Nop.Transform(dst, bytes.ReplaceAll(src, []byte("\ufffd"), []byte("\xff\xff\xff")), atEOF)
}

// Decode returns a whole text as NewReader does, but never applies the encoding to a text that is UTF-8 already. Its
// error names the first line that is not UTF-8.
func Decode(b []byte, e encoding.Encoding) ([]byte, error) {
	if e != nil && isUTF8(b) {
		e = nil
	}
	text := bytes.NewBuffer(make([]byte, 0, len(b)+bytes.MinRead))
	if _, err := text.ReadFrom(NewReader(bytes.NewReader(b), e)); err != nil {
		return nil, err
	}
	if err := checkLines(text.Bytes()); err != nil {
		return nil, err
	}
	return text.Bytes(), nil
}

// Convert returns a file in UTF-8, with its own line ends. A file that is UTF-8 already or no text stays as it is.
func Convert(b []byte, e encoding.Encoding) ([]byte, error) {
	if isUTF8(b) || hasSignature(b) {
		return b, nil
	}
	text, _, err := transform.Bytes(newDecoder(b, e), b)
	switch {
	case err != nil:
		return nil, err
	case IsBinary(b) && (bytes.IndexByte(b, 0) < 0 || bytes.IndexByte(text, 0) >= 0 || !utf8.Valid(text)):
		return b, nil // Otherwise the encoding explains the zero bytes, as UTF-16 does.
	case hasLoneZero(text):
		return nil, ErrBinary
	case bytes.IndexByte(text, 0) >= 0 && !bytes.ContainsAny(text, "\r\n"):
		return b, nil // A log with a hole has lines. A short raw array may have no control characters but its zeros.
	}
	return text, checkLines(text)
}

// isUTF8 reports whether a text is valid UTF-8. ASCII with zero bytes or escapes does not count, because it may be
// UTF-16 or ISO-2022-JP. The other encodings leave it as it is.
func isUTF8(b []byte) bool {
	return utf8.Valid(b) && (utf8.RuneCount(b) < len(b) || !bytes.ContainsAny(b, "\x00\x1b"))
}

func checkLines(text []byte) error {
	number := 0
	for line := range bytes.Lines(text) {
		number++
		if !utf8.Valid(line) {
			return fmt.Errorf("line %d: %w", number, ErrEncoding)
		}
	}
	return nil
}

// A lineFeedReader replaces CR and CRLF with LF, and fails from the first zero byte on.
type lineFeedReader struct {
	from    io.Reader
	afterCR bool
	err     error
}

func (r *lineFeedReader) Read(data []byte) (int, error) {
	if r.err != nil {
		return 0, r.err
	}
	n, err := r.from.Read(data)
	kept := data[:0]
	if !r.afterCR {
		kept = data[:ordinaryLen(data[:n])]
	}
	for _, char := range data[len(kept):n] {
		switch {
		case char == 0:
			r.err = ErrBinary
			return len(kept), r.err
		case char == '\r':
			kept = append(kept, '\n')
		case char != '\n' || !r.afterCR:
			kept = append(kept, char)
		}
		r.afterCR = char == '\r'
	}
	return len(kept), err
}

// ordinaryLen returns the length of a prefix that has neither a zero byte nor a CR. It tests eight bytes at a time.
func ordinaryLen(data []byte) (n int) {
	const ones, highBits = 0x0101_0101_0101_0101, 0x8080_8080_8080_8080
	for ; n+8 <= len(data); n += 8 {
		word := binary.LittleEndian.Uint64(data[n:])
		withoutCR := word ^ '\r'*ones
		if ((word-ones)&^word|(withoutCR-ones)&^withoutCR)&highBits != 0 {
			break
		}
	}
	return n
}
