// Package lines reads text files with one item on each line.
//
// It accepts UTF-8 with or without a byte order mark, and UTF-16 with a byte order mark. Lines may end with LF, CRLF
// or CR.
package lines

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"strings"
	"unicode/utf16"
	"unicode/utf8"
)

// Each calls the do callback for every non-blank line, without its line ending. A line must be shorter than limit
// bytes. Errors, including those that the callback returns, start with the line number.
func Each(r io.Reader, limit int, do func(line string) error) error {
	s := bufio.NewScanner(decode(r))
	s.Buffer(nil, limit+1)
	s.Split(splitLines)
	n := 1
	for ; s.Scan() && len(s.Bytes()) < limit; n++ {
		if s.Err() != nil { // A read error may have truncated the line.
			break
		}
		if err := handleLine(s.Text(), do); err != nil {
			return fmt.Errorf("line %d: %w", n, err)
		}
	}
	switch {
	case len(s.Bytes()) >= limit || errors.Is(s.Err(), bufio.ErrTooLong):
		return fmt.Errorf("line %d has %d bytes or more; shorten it", n, limit)
	case s.Err() != nil:
		return fmt.Errorf("line %d: %w", n, s.Err())
	}
	return nil
}

var errEncoding = errors.New("not text in a known encoding; save the file as UTF-8")

func handleLine(line string, do func(string) error) error {
	const mark, endOfFile = "\ufeff", "\x1a" // Concatenated files have these characters in the middle.
	line = strings.TrimSuffix(strings.TrimPrefix(line, mark), endOfFile)
	switch {
	case !utf8.ValidString(line) || strings.ContainsRune(line, 0):
		return errEncoding
	case strings.TrimSpace(line) == "":
		return nil
	}
	return do(line)
}

func splitLines(b []byte, atEOF bool) (advance int, line []byte, err error) {
	switch i := bytes.IndexAny(b, "\r\n"); {
	case i < 0 && atEOF && len(b) > 0:
		return len(b), b, nil
	case i < 0, i == len(b)-1 && b[i] == '\r' && !atEOF: // An LF may follow in the next read.
		return 0, nil, nil
	case bytes.HasPrefix(b[i:], []byte("\r\n")):
		return i + 2, b[:i], nil
	default:
		return i + 1, b[:i], nil
	}
}

// Plain converts a whole text to UTF-8 with LF line endings, keeping blank lines. If the input is binary data, the
// result may not be valid UTF-8.
func Plain(text []byte) []byte {
	if utf16Order(text) != nil {
		if b, err := io.ReadAll(decode(bytes.NewReader(text))); err == nil {
			text = b
		}
	}
	text = bytes.TrimPrefix(text, []byte("\ufeff"))
	if bytes.IndexByte(text, '\r') < 0 {
		return text
	}
	var plain []byte
	for len(text) > 0 {
		n, line, _ := splitLines(text, true)
		plain, text = append(append(plain, line...), '\n'), text[n:]
	}
	return plain
}

// utf16Order returns the byte order of a text that starts with a UTF-16 byte order mark, and nil otherwise.
func utf16Order(start []byte) binary.ByteOrder {
	switch string(start[:min(len(start), 2)]) {
	case "\xff\xfe":
		return binary.LittleEndian
	case "\xfe\xff":
		return binary.BigEndian
	}
	return nil
}

func decode(r io.Reader) io.Reader {
	b := bufio.NewReader(r)
	start, _ := b.Peek(2) // The error can be ignored, because the next read returns it again.
	if o := utf16Order(start); o != nil {
		return &utf16Reader{from: b, order: o}
	}
	return b
}

type utf16Reader struct {
	from  io.Reader
	order binary.ByteOrder
	ready bytes.Buffer
	err   error
}

// Read returns the text as UTF-8.
func (u *utf16Reader) Read(p []byte) (int, error) {
	for u.err == nil && u.ready.Len() < len(p) {
		c := u.unit()
		if utf16.IsSurrogate(c) {
			if c = utf16.DecodeRune(c, u.unit()); c == utf8.RuneError {
				u.err = errEncoding
			}
		}
		if u.err == nil {
			u.ready.WriteRune(c)
		}
	}
	if u.ready.Len() == 0 {
		return 0, u.err
	}
	return u.ready.Read(p)
}

func (u *utf16Reader) unit() rune {
	var b [2]byte
	if _, u.err = io.ReadFull(u.from, b[:]); errors.Is(u.err, io.ErrUnexpectedEOF) {
		u.err = errEncoding
	}
	return rune(u.order.Uint16(b[:]))
}
