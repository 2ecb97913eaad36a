// Package lines reads text files with one item on each line.
//
// It accepts UTF-8 with or without a byte order mark, and UTF-16 with a byte order mark. Lines may end with LF, CRLF
// or CR.
package lines

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"strings"
	"unicode/utf8"

	"idlemesh/gpu/textfile"
)

// Each calls the do callback for every non-blank line, without its line ending. A line must be shorter than limit
// bytes. Errors, including those that the callback returns, start with the line number.
func Each(r io.Reader, limit int, do func(line string) error) error {
	s := bufio.NewScanner(textfile.NewReader(r, nil))
	s.Buffer(nil, limit+1)
	var hasEnd bool
	s.Split(func(b []byte, atEOF bool) (advance int, line []byte, err error) {
		advance, line, err = bufio.ScanLines(b, atEOF)
		hasEnd = advance > len(line)
		return advance, line, err
	})
	n := 1
	for ; s.Scan() && len(s.Bytes()) < limit; n++ {
		if s.Err() != nil && !hasEnd { // The error has truncated the line.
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

func handleLine(line string, do func(string) error) error {
	const mark, endOfFile = "\ufeff", "\x1a" // Concatenated files have these characters in the middle.
	line = strings.TrimSuffix(strings.TrimPrefix(line, mark), endOfFile)
	switch {
	case !utf8.ValidString(line):
		return textfile.ErrEncoding
	case strings.TrimSpace(line) == "":
		return nil
	}
	return do(line)
}

// Plain converts a whole text to UTF-8 with LF line endings, keeping blank lines. It returns other data unchanged.
func Plain(text []byte) []byte {
	if plain, err := textfile.Decode(text, nil); err == nil {
		return plain
	}
	return text
}
