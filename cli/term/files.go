package term

import (
	"errors"
	"fmt"
	"io"
	"os"

	"idlemesh/mesh/humanize"
)

// StdinName stands for stdin where a path is wanted.
const StdinName = "-"

func ReadAll(r io.Reader, most int64) ([]byte, error) {
	b, err := io.ReadAll(io.LimitReader(r, most+1))
	if err == nil && int64(len(b)) > most {
		err = fmt.Errorf("more than %s", humanize.Size(uint64(most)))
	}
	return b, err
}

// PlainError is a file error without the name of the system call.
func PlainError(err error) error {
	var p *os.PathError
	if errors.As(err, &p) {
		return fmt.Errorf("%s: %w", p.Path, p.Err)
	}
	return err
}

func ReadSome(path string, most int64) ([]byte, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return ReadAll(f, most)
}
