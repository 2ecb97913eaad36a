package term

import (
	"errors"
	"fmt"
	"io"
	"os"

	"golang.org/x/text/encoding"
	"golang.org/x/text/encoding/htmlindex"
	"golang.org/x/text/encoding/unicode"

	"idlemesh/mesh/humanize"
)

// StdinName is the path argument that means stdin.
const StdinName = "-"

// ReadAll reads r to the end. It fails if the data exceeds the given limit in bytes.
func ReadAll(r io.Reader, most int64) ([]byte, error) {
	b, err := io.ReadAll(io.LimitReader(r, most+1))
	if err == nil && int64(len(b)) > most {
		err = fmt.Errorf("more than %s", humanize.Size(uint64(most)))
	}
	return b, err
}

// PlainError removes the name of the system call from a file error.
func PlainError(err error) error {
	if p, ok := errors.AsType[*os.PathError](err); ok {
		return fmt.Errorf("%s: %w", p.Path, p.Err)
	}
	return err
}

// ReadFileLimit reads a whole file. It fails if the file exceeds the given limit in bytes.
func ReadFileLimit(path string, most int64) ([]byte, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return ReadAll(f, most)
}

// ParseEncoding returns the text encoding with a name of the WHATWG's list. It returns nil for UTF-8, whose decoder
// would replace invalid bytes instead of refusing them.
func ParseEncoding(name string) (encoding.Encoding, error) {
	e, err := htmlindex.Get(name)
	if err != nil {
		return nil, fmt.Errorf("unknown encoding %q; use a name such as windows-1252, shift_jis or utf-16le", name)
	}
	if e == unicode.UTF8 {
		return nil, nil
	}
	return e, nil
}
