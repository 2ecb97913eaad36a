// Package gguf reads, writes and quantises GGUF model files.
//
// The reader bounds every count and size in a header, so it is safe on untrusted files. A File is not safe for
// concurrent use.
package gguf

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math"
	"slices"
)

// ErrFormat is wrapped by errors about invalid or unsupported model files.
var ErrFormat = errors.New("invalid or unsupported file")

// These limits bound what a header may declare. The largest vocabularies have about 300,000 tokens.
const (
	maxHeaderSize = 1 << 26 // bytes before the tensor data
	maxEntries    = 1 << 16 // limit on metadata keys, and a separate limit on tensors
	maxArrayLen   = 1 << 20
	maxArrayDepth = 3
	maxStringLen  = 1 << 20
	maxTensorSize = 1 << 40 // bytes of one tensor
)

// A File holds the parsed header of a model. Tensor data is read on demand.
type File struct {
	// Values holds the metadata. A value is an int64, float64, bool or string, a slice of one of these, or a []any of
	// slices.
	Values  map[string]any
	Tensors map[string]Tensor
	// ExpandMXFP4 makes Convert rewrite MXFP4 tensors as Q5_0, which holds the same weights at 1.29 times the size, and
	// which every version of the kernel table reads.
	ExpandMXFP4 bool

	r []io.ReaderAt // indexed by Tensor.Split
}

// A Tensor describes the type, shape and location of a tensor in a file.
type Tensor struct {
	Type  Type
	Shape []uint64 // innermost dimension first
	// Offset and Size are in bytes. Offset counts from the start of the file.
	Offset, Size uint64
	// Apart is true if the tensor's bytes are stored in a different order than GGUF specifies. Such a tensor must be
	// read through the File, which reorders the bytes, and cannot be mapped directly.
	Apart bool
	// Split is the index of the file that holds the tensor, for a model from ReadSplit.
	Split int
}

// New returns a File with the given metadata and tensors, whose data is read from r.
func New(r io.ReaderAt, values map[string]any, tensors map[string]Tensor) *File {
	return &File{Values: values, Tensors: tensors, r: []io.ReaderAt{r}}
}

// Elements returns the number of elements of the tensor.
func (t Tensor) Elements() uint64 {
	n := uint64(1)
	for _, d := range t.Shape {
		n *= d
	}
	return n
}

// AddApart adds a tensor whose data is all that r holds, instead of a range of one of the model's files.
func (f *File) AddApart(name string, typ Type, shape []uint64, r io.ReaderAt) {
	t := Tensor{Type: typ, Shape: shape, Apart: true, Split: len(f.r)}
	t.Size = typ.size(t.Elements())
	f.Tensors[name], f.r = t, append(f.r, r)
}

// AddSplit adds another file, and returns the Split index of its tensors.
func (f *File) AddSplit(r io.ReaderAt) int {
	f.r = append(f.r, r)
	return len(f.r) - 1
}

// Get returns the metadata value with the given key, or an error if it is missing or not a T.
func Get[T any](f *File, name string) (T, error) {
	v, ok := f.Values[name].(T)
	if !ok {
		return v, fmt.Errorf("%w: metadata key %s has type %T, want %T", ErrFormat, name, f.Values[name], v)
	}
	return v, nil
}

// Is reports whether the first bytes of a file are the GGUF magic number.
func Is(prefix []byte) bool { return len(prefix) >= 4 && string(prefix[:4]) == magic }

const magic = "GGUF"

// Read parses the header of a GGUF file of size bytes. The File keeps r to read tensor data later.
func Read(r io.ReaderAt, size int64) (*File, error) {
	h := headerReader{r: io.NewSectionReader(r, 0, size), left: uint64(max(0, min(size, maxHeaderSize)))}
	f := New(r, map[string]any{}, map[string]Tensor{})
	if h.bytes(4) != magic {
		h.fail("the file does not begin with %s", magic)
	}
	if v := h.uint32(); v == 3<<24 {
		h.fail("big-endian files are not supported")
	} else if v != 2 && v != 3 {
		h.fail("version %d, want 2 or 3", v)
	}
	tensors, values := h.count(maxEntries, 24), h.count(maxEntries, 13)
	for range values {
		name := h.string()
		v := h.value()
		if h.err != nil {
			break
		}
		f.Values[name] = v
	}
	for range tensors {
		name := h.string()
		t := h.tensor()
		if _, twice := f.Tensors[name]; twice {
			h.fail("duplicate tensor %q", name)
		}
		if h.err != nil {
			break
		}
		f.Tensors[name] = t
	}
	if h.err != nil {
		return nil, fmt.Errorf("model: %w: header: %v", ErrFormat, h.err)
	}
	return f, f.resolveOffsets(uint64(min(size, maxHeaderSize))-h.left, uint64(size))
}

// resolveOffsets makes the tensor offsets relative to the start of the file, given the size of the header. It checks
// that every tensor lies within the file.
func (f *File) resolveOffsets(headerSize, size uint64) error {
	align := int64(32)
	if v, ok := f.Values["general.alignment"].(int64); ok {
		align = v
	}
	if align <= 0 || align > 1<<20 || align%4 != 0 {
		return fmt.Errorf("model: %w: invalid tensor alignment %d", ErrFormat, align)
	}
	start := (headerSize + uint64(align) - 1) / uint64(align) * uint64(align)
	for name, t := range f.Tensors {
		if t.Offset > size || t.Offset+start+t.Size > size {
			return fmt.Errorf("model: %w: tensor %s has %d bytes at offset %d, but the file has only %d bytes",
				ErrFormat, name, t.Size, t.Offset+start, size)
		}
		t.Offset += start
		f.Tensors[name] = t
	}
	return nil
}

// A headerReader decodes little-endian values. After the first error it returns zero values.
type headerReader struct {
	r io.Reader
	// buffered holds unread bytes. Decoded strings are slices of it, which avoids half a million allocations for a
	// large vocabulary.
	buffered string
	left     uint64 // bytes that may still be read
	err      error
}

func (h *headerReader) fail(format string, args ...any) {
	if h.err == nil {
		h.err = fmt.Errorf(format, args...)
	}
}

// bytes returns the next n bytes, or "" after an error.
func (h *headerReader) bytes(n uint64) string {
	if n > uint64(len(h.buffered)) {
		h.fill(n)
	}
	if h.err != nil {
		return ""
	}
	s := h.buffered[:n]
	h.buffered, h.left = h.buffered[n:], h.left-n
	return s
}

// fill buffers at least n bytes.
func (h *headerReader) fill(n uint64) {
	if n > h.left {
		h.fail("unexpected end: need %d more bytes, but %d are left", n, h.left)
	}
	if h.err != nil {
		return
	}
	p := make([]byte, min(max(n, 1<<18), h.left))
	if _, err := io.ReadFull(h.r, p[copy(p, h.buffered):]); err != nil {
		h.fail("%v", err)
	}
	h.buffered = string(p)
}

// uint reads an unsigned integer of size bytes, at most 8.
func (h *headerReader) uint(size uint64) uint64 {
	var p [8]byte
	copy(p[:], h.bytes(size))
	return binary.LittleEndian.Uint64(p[:])
}

func (h *headerReader) uint32() uint32 { return uint32(h.uint(4)) }

// count reads an item count. It checks that the count is within the limit and that so many items fit in the remaining
// bytes. The size parameter is the minimum size of an item in bytes.
func (h *headerReader) count(limit, size uint64) uint64 {
	n := h.uint(8)
	if h.err == nil && (n > limit || n*size > h.left) {
		h.fail("it declares %d items, but %d bytes are left and the limit is %d items", n, h.left, limit)
	}
	if h.err != nil {
		return 0
	}
	return n
}

func (h *headerReader) string() string { return h.bytes(h.count(maxStringLen, 1)) }

// These are the GGUF codes of metadata value types.
const (
	float32Kind = 6
	boolKind    = 7
	stringKind  = 8
	arrayKind   = 9
	float64Kind = 12
)

// valueSizes holds the size in bytes of each value type, or zero for strings and arrays.
var valueSizes = [...]uint64{1, 1, 2, 2, 4, 4, 4, 1, 0, 0, 8, 8, 8}

func (h *headerReader) value() any {
	kind := h.uint32()
	if kind != arrayKind {
		return h.scalar(kind)
	}
	return h.array(0)
}

// array reads an array. The depth parameter is the number of arrays that enclose it.
func (h *headerReader) array(depth int) any {
	kind := h.uint32()
	if depth > maxArrayDepth || kind >= uint32(len(valueSizes)) {
		h.fail("invalid or too deeply nested array of type %d", kind)
		return nil
	}
	n := h.count(maxArrayLen, max(valueSizes[kind], 1))
	switch kind {
	case stringKind:
		return h.readArray(n, h.string)
	case arrayKind:
		return h.readArray(n, func() any { return h.array(depth + 1) })
	case boolKind:
		return h.readArray(n, func() bool { return h.uint(1) != 0 })
	case float32Kind, float64Kind:
		return h.readArray(n, func() float64 { return h.float(kind) })
	}
	return h.readArray(n, func() int64 { return h.integer(kind) })
}

func (h *headerReader) readArray[T any](n uint64, next func() T) []T {
	all := slices.Grow([]T(nil), int(n))
	for ; n > 0 && h.err == nil; n-- {
		all = append(all, next())
	}
	return all
}

func (h *headerReader) scalar(kind uint32) any {
	switch {
	case kind >= uint32(len(valueSizes)):
		h.fail("unknown value type %d", kind)
		return nil
	case kind == stringKind:
		return h.string()
	case kind == boolKind:
		return h.uint(1) != 0
	case kind == float32Kind || kind == float64Kind:
		return h.float(kind)
	}
	return h.integer(kind)
}

func (h *headerReader) float(kind uint32) float64 {
	if kind == float32Kind {
		return float64(math.Float32frombits(h.uint32()))
	}
	return math.Float64frombits(h.uint(8))
}

func (h *headerReader) integer(kind uint32) int64 {
	n := h.uint(valueSizes[kind])
	switch kind {
	case 1:
		return int64(int8(n))
	case 3:
		return int64(int16(n))
	case 5:
		return int64(int32(n))
	}
	return int64(n)
}

// tensor reads a tensor description. Its offset is relative to the start of the tensor data.
func (h *headerReader) tensor() Tensor {
	dims := h.uint32()
	if dims == 0 || dims > 4 {
		h.fail("a tensor has %d dimensions, want 1 to 4", dims)
		return Tensor{}
	}
	t, n := Tensor{}, uint64(1)
	for range dims {
		d := h.uint(8)
		if d == 0 || d > maxTensorSize/n {
			h.fail("invalid tensor dimension %d", d)
			return Tensor{}
		}
		t.Shape, n = append(t.Shape, d), n*d
	}
	t.Type = Type(h.uint32())
	t.Offset = h.uint(8)
	block, err := t.Type.blockSize()
	if err != nil { // An unsupported type is an error only if the tensor is used.
		return t
	}
	if t.Shape[0]%block.elements != 0 {
		h.fail("row length %d is not a multiple of the block size %d", t.Shape[0], block.elements)
	}
	t.Size = n / block.elements * block.bytes
	return t
}
