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
	var fallback transform.Transformer = transform.Nop
	if e != nil {
		fallback = e.NewDecoder()
	}
	decoder := unicode.BOMOverride(fallback)
	// The marks of UTF-16 start with 0xFE or 0xFF. A text in UTF-8 may have replacement characters of its own.
	if first, _ := buffered.Peek(1); e != nil || bytes.Compare(first, []byte{0xfe}) >= 0 {
		decoder = transform.Chain(decoder, invalidMarker{})
	}
	return &lineFeedReader{from: transform.NewReader(buffered, decoder)}
}

// An invalidMarker turns the replacement characters that a decoder has written into invalid UTF-8, because the
// decoders of x/text cannot be told to fail.
type invalidMarker struct{ transform.NopResetter }

func (invalidMarker) Transform(dst, src []byte, atEOF bool) (nDst, nSrc int, err error) {
	return transform.Nop.Transform(dst, bytes.ReplaceAll(src, []byte("\ufffd"), []byte("\xff\xff\xff")), atEOF)
}

// Decode returns a whole text as NewReader does. Its error names the first line that is not UTF-8.
func Decode(b []byte, e encoding.Encoding) ([]byte, error) {
	text := bytes.NewBuffer(make([]byte, 0, len(b)+bytes.MinRead))
	if _, err := text.ReadFrom(NewReader(bytes.NewReader(b), e)); err != nil {
		return nil, err
	}
	number := 0
	for line := range bytes.Lines(text.Bytes()) {
		number++
		if !utf8.Valid(line) {
			return nil, fmt.Errorf("line %d: %w", number, ErrEncoding)
		}
	}
	return text.Bytes(), nil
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
