// Package varint reads the variable-length integers of snapshots and traces. A checker must tell a provider's malformed
// data from a failure of its own disk, and encoding/binary does not export its error for an overflow.
package varint

import (
	"encoding/binary"
	"errors"
	"io"
)

// ErrOverflow is returned for a number that does not fit in 64 bits.
var ErrOverflow = errors.New("a number exceeds 64 bits")

// Read is like binary.ReadUvarint, but returns ErrOverflow for an error that does not come from r.
func Read(r io.ByteReader) (uint64, error) {
	source := watchedReader{r: r}
	n, err := binary.ReadUvarint(&source)
	if err != nil && source.err == nil {
		return 0, ErrOverflow
	}
	return n, err
}

// A watchedReader remembers the error of its last read.
type watchedReader struct {
	r   io.ByteReader
	err error
}

// ReadByte implements io.ByteReader.
func (w *watchedReader) ReadByte() (b byte, _ error) {
	b, w.err = w.r.ReadByte()
	return b, w.err
}
