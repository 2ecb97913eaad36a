// Package frame reads and writes length-prefixed CBOR messages on a stream.
//
// A frame is a four-byte big-endian length followed by canonical CBOR. The RPC, blob and keeper protocols all use it.
package frame

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"io"
	"sync"

	"idlemesh/ledger/record"
)

// A Codec reads and writes the frames of one protocol. It is safe for concurrent use.
type Codec struct {
	// MaxSize limits the encoded size of a message in bytes, in both directions.
	MaxSize int
}

var buffers = sync.Pool{New: func() any { return new(bytes.Buffer) }}

// Write sends prefix, which may be empty, and then v as one frame, in a single call of w.Write.
func (c Codec) Write(w io.Writer, prefix []byte, v any) error {
	b := buffers.Get().(*bytes.Buffer)
	defer buffers.Put(b)
	b.Reset()
	b.Write(prefix)
	b.Write([]byte{0, 0, 0, 0})
	if err := record.EncodeTo(b, v); err != nil {
		return err
	}
	out := b.Bytes()
	size := len(out) - len(prefix) - 4
	if err := c.checkSize(int64(size)); err != nil {
		return err
	}
	binary.BigEndian.PutUint32(out[len(prefix):], uint32(size))
	_, err := w.Write(out)
	return err
}

// Read decodes the next frame into v.
func (c Codec) Read(r io.Reader, v any) error {
	size, err := c.ReadLength(r)
	if err != nil {
		return err
	}
	return ReadBody(r, size, v)
}

// ReadLength reads only the length of the next frame, so that a server can reserve memory before it calls ReadBody.
func (c Codec) ReadLength(r io.Reader) (int, error) {
	var length [4]byte
	if _, err := io.ReadFull(r, length[:]); err != nil {
		return 0, err
	}
	size := binary.BigEndian.Uint32(length[:])
	if err := c.checkSize(int64(size)); err != nil {
		return 0, err
	}
	return int(size), nil
}

func (c Codec) checkSize(size int64) error {
	if size > int64(c.MaxSize) {
		return fmt.Errorf("message of %d bytes exceeds the limit of %d", size, c.MaxSize)
	}
	return nil
}

// ReadBody decodes the size bytes that follow a frame's length into v.
func ReadBody(r io.Reader, size int, v any) error {
	b, err := readAll(r, size)
	if err != nil {
		return err
	}
	return record.Decode(b, v)
}

// readAll reads exactly n bytes. It grows the buffer by doubling as data arrives, so a peer cannot force a large
// allocation just by announcing a length.
func readAll(r io.Reader, n int) ([]byte, error) {
	b := make([]byte, 0, min(n, 4096))
	for len(b) < n {
		if len(b) == cap(b) {
			b = append(make([]byte, 0, min(2*cap(b), n)), b...)
		}
		m, err := r.Read(b[len(b):min(cap(b), n)])
		b = b[:len(b)+m]
		if err == io.EOF && len(b) < n {
			return nil, io.ErrUnexpectedEOF
		}
		if err != nil && err != io.EOF {
			return nil, err
		}
	}
	return b, nil
}
