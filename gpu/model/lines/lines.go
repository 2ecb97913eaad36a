// Package lines reads lists with one item a line, as editors of every system save them: in
// UTF-8 or UTF-16 with a byte order mark, or in UTF-8 without; with LF, CRLF or CR.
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

// Each calls do for every line that is not blank, without its end. A line has fewer than longest
// bytes. Errors, also those of do, begin with the line's number.
func Each(r io.Reader, longest int, do func(line string) error) error {
	s := bufio.NewScanner(decode(r))
	s.Buffer(nil, longest+1)
	s.Split(split)
	n := 1
	for ; s.Scan() && len(s.Bytes()) < longest; n++ {
		if s.Err() != nil { // the line may be cut short
			break
		}
		if err := take(s.Text(), do); err != nil {
			return fmt.Errorf("line %d: %w", n, err)
		}
	}
	switch {
	case len(s.Bytes()) >= longest || errors.Is(s.Err(), bufio.ErrTooLong):
		return fmt.Errorf("line %d has %d bytes or more: shorten it", n, longest)
	case s.Err() != nil:
		return fmt.Errorf("line %d: %w", n, s.Err())
	}
	return nil
}

var errEncoding = errors.New("not text in a known encoding: save the file as UTF-8")

func take(line string, do func(string) error) error {
	const mark, endOfFile = "\ufeff", "\x1a" // files that were joined have them in the middle
	line = strings.TrimSuffix(strings.TrimPrefix(line, mark), endOfFile)
	switch {
	case !utf8.ValidString(line) || strings.ContainsRune(line, 0):
		return errEncoding
	case strings.TrimSpace(line) == "":
		return nil
	}
	return do(line)
}

func split(b []byte, atEOF bool) (advance int, line []byte, err error) {
	switch i := bytes.IndexAny(b, "\r\n"); {
	case i < 0 && atEOF && len(b) > 0:
		return len(b), b, nil
	case i < 0, i == len(b)-1 && b[i] == '\r' && !atEOF: // an LF may follow
		return 0, nil, nil
	case bytes.HasPrefix(b[i:], []byte("\r\n")):
		return i + 2, b[:i], nil
	default:
		return i + 1, b[:i], nil
	}
}

// Plain returns a whole text with its blank lines, in UTF-8 and with LF. What is no text stays none.
func Plain(text []byte) []byte {
	if order(text) != nil {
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
		n, line, _ := split(text, true)
		plain, text = append(append(plain, line...), '\n'), text[n:]
	}
	return plain
}

// order is that of a text in UTF-16, nil for any other.
func order(start []byte) binary.ByteOrder {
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
	start, _ := b.Peek(2) // the next read meets the error again
	if o := order(start); o != nil {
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

// Read implements io.Reader, in UTF-8.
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
