// Package recode converts a stream of weights from one element type to another.
//
// A tenant and a gateway get the same bytes on any machine, and those are the bytes that the Python package writes for
// finite weights. Nothing is parsed: all input is valid, and its length alone decides the work and the output's length.
package recode

import (
	"fmt"
	"io"
)

const (
	q8Elements = 32 // elements in a block of Q8_0, after its float16 scale
	q8Bytes    = 2 + q8Elements
	maxTypes   = 3       // the types in the file, in the tensor in memory and in the job
	chunkLen   = 1 << 14 // elements that are converted at a time, so that they stay in the CPU's cache
)

// A format stores elements in blocks of a fixed size.
type format struct {
	elements, bytes int64 // of a block
	decode          func(x []float32, b []byte)
	encode          func(b []byte, x []float32)
}

func (f format) size(elements int64) int64 { return elements / f.elements * f.bytes }

func formatOf(name string) (_ format, ok bool) {
	switch name {
	case "F32":
		return format{1, 4, decodeF32, encodeF32}, true
	case "F16":
		return format{1, 2, decodeF16, encodeF16}, true
	case "BF16":
		return format{1, 2, decodeBF16, encodeBF16}, true
	case "Q8_0":
		return format{q8Elements, q8Bytes, nil, encodeQ8}, true
	}
	return format{}, false
}

// A Conversion turns a fixed number of bytes into others. It is safe for concurrent use.
type Conversion struct {
	formats []format // empty if the bytes stay as they are
	blocks  int64
	in, out int64 // bytes of a block before and after
}

// New returns the conversion of length bytes from the first of the types to each later one in turn. A type is F32, F16
// or BF16, and the last may be Q8_0. Without types, the bytes stay as they are.
func New(types []string, length int64) (Conversion, error) {
	const maxLength = 1 << 50
	if length < 0 || length > maxLength || len(types) == 1 || len(types) > maxTypes {
		return Conversion{}, fmt.Errorf("cannot convert %d bytes through %d types", length, len(types))
	}
	c := Conversion{in: 1, out: 1}
	for i, name := range types {
		f, ok := formatOf(name)
		if !ok || f.decode == nil && i < len(types)-1 {
			return Conversion{}, fmt.Errorf("cannot convert the type %.20q", name)
		}
		c.formats = append(c.formats, f)
		c.in, c.out = c.formats[0].size(f.elements), f.bytes
	}
	if length%c.in != 0 {
		return Conversion{}, fmt.Errorf("%d bytes are not whole blocks of %d", length, c.in)
	}
	c.blocks = length / c.in
	return c, nil
}

// Size returns the length of the result in bytes.
func (c Conversion) Size() int64 { return c.blocks * c.out }

// Reader returns the result. It reads no more than the conversion's length from source.
func (c Conversion) Reader(source io.Reader) io.Reader {
	if len(c.formats) == 0 {
		return io.LimitReader(source, c.Size())
	}
	left := c.blocks * c.formats[len(c.formats)-1].elements
	n := min(left, chunkLen)
	return &reader{formats: c.formats, source: source, left: left, x: make([]float32, n), buffer: make([]byte, 4*n)}
}

// ReaderAt gives random access to the converted bytes, whose source starts at an offset of a file.
func (c Conversion) ReaderAt(file io.ReaderAt, offset int64) *io.SectionReader {
	return io.NewSectionReader(readerAt{c, file, offset}, 0, c.Size())
}

type readerAt struct {
	Conversion
	file   io.ReaderAt
	offset int64
}

// ReadAt implements io.ReaderAt for ranges within the result.
func (r readerAt) ReadAt(p []byte, at int64) (int, error) {
	part, skipped := r.Conversion, at%r.out
	part.blocks = (skipped + int64(len(p)) + r.out - 1) / r.out
	result := part.Reader(io.NewSectionReader(r.file, r.offset+at/r.out*r.in, part.blocks*r.in))
	if _, err := io.CopyN(io.Discard, result, skipped); err != nil {
		return 0, err
	}
	return io.ReadFull(result, p)
}

type reader struct {
	formats []format
	source  io.Reader
	left    int64 // elements in the source
	x       []float32
	buffer  []byte
	ready   []byte // the part of buffer that is converted and unread
}

func (r *reader) Read(p []byte) (int, error) {
	if len(r.ready) == 0 {
		if err := r.convertChunk(); err != nil {
			return 0, err
		}
	}
	n := copy(p, r.ready)
	r.ready = r.ready[n:]
	return n, nil
}

// convertChunk reads the next chunk from the source, and converts it through all formats into r.ready.
func (r *reader) convertChunk() error {
	n, from := min(r.left, chunkLen), r.formats[0]
	if n == 0 {
		return io.EOF
	}
	if _, err := io.ReadFull(r.source, r.buffer[:from.size(n)]); err != nil {
		return err
	}
	for _, to := range r.formats[1:] {
		from.decode(r.x[:n], r.buffer)
		to.encode(r.buffer, r.x[:n])
		from = to
	}
	r.left -= n
	r.ready = r.buffer[:from.size(n)]
	return nil
}
