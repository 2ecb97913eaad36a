// Package gguf reads and writes model files in the format GGUF: named values, among them
// the vocabulary, and tensors.
//
// A File is for one goroutine.
package gguf

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math"
	"slices"
)

// ErrFormat is wrapped by errors about files that are not what they should be.
var ErrFormat = errors.New("not a model that can be read here")

// Bounds of what a file may ask for. The largest vocabularies have some 300,000 pieces.
const (
	mostHeader  = 1 << 26 // bytes of all but the tensors
	mostEntries = 1 << 16 // values, and tensors
	longestList = 1 << 20
	deepestList = 3
	longestText = 1 << 20
	mostBytes   = 1 << 40 // of a tensor
)

// A File has been read up to its tensors' numbers.
type File struct {
	// Values are of type int64, float64, bool, string, a slice of one of these, or []any of slices.
	Values  map[string]any
	Tensors map[string]Tensor

	r []io.ReaderAt // by Tensor.Split
}

// A Tensor is a place in a file.
type Tensor struct {
	Type  Type
	Shape []uint64 // the length of a row first
	// Offset and Size are in bytes, from the beginning of the file.
	Offset, Size uint64
	// Apart says that its bytes do not lie so in the file, but as a File from New reads them.
	Apart bool
	// Split is the file that it lies in, of those of ReadSplit.
	Split int
}

// New returns a file with those values and tensors, whose numbers are read from r.
func New(r io.ReaderAt, values map[string]any, tensors map[string]Tensor) *File {
	return &File{Values: values, Tensors: tensors, r: []io.ReaderAt{r}}
}

// Get returns the value of that name, which must be a T.
func Get[T any](f *File, name string) (T, error) {
	v, ok := f.Values[name].(T)
	if !ok {
		return v, fmt.Errorf("%w: its value %s is %T, want %T", ErrFormat, name, f.Values[name], v)
	}
	return v, nil
}

// Is reports whether a file that begins with those bytes says that it is GGUF.
func Is(begin []byte) bool { return len(begin) >= 4 && string(begin[:4]) == magic }

const magic = "GGUF"

// Read reads the values of a file of size bytes and where its tensors are. It asks r for more
// when tensors are read.
func Read(r io.ReaderAt, size int64) (*File, error) {
	h := header{r: io.NewSectionReader(r, 0, size), left: uint64(max(0, min(size, mostHeader)))}
	f := New(r, map[string]any{}, map[string]Tensor{})
	if h.bytes(4) != magic {
		h.fail("it does not begin with %s", magic)
	}
	if v := h.word(); v == 3<<24 {
		h.fail("it is big-endian")
	} else if v != 2 && v != 3 {
		h.fail("version %d, want 2 or 3", v)
	}
	tensors, values := h.count(mostEntries, 24), h.count(mostEntries, 13)
	for range values {
		name := h.text()
		v := h.value()
		if h.err != nil {
			break
		}
		f.Values[name] = v
	}
	for range tensors {
		name := h.text()
		t := h.tensor()
		if _, twice := f.Tensors[name]; twice {
			h.fail("tensor %q is there twice", name)
		}
		if h.err != nil {
			break
		}
		f.Tensors[name] = t
	}
	if h.err != nil {
		return nil, fmt.Errorf("model: %w: header: %v", ErrFormat, h.err)
	}
	return f, f.place(uint64(min(size, mostHeader))-h.left, uint64(size))
}

// place counts tensors' offsets from the file's beginning, where the header has read bytes.
func (f *File) place(read, size uint64) error {
	align := int64(32)
	if v, ok := f.Values["general.alignment"].(int64); ok {
		align = v
	}
	if align <= 0 || align > 1<<20 || align%4 != 0 {
		return fmt.Errorf("model: %w: it aligns tensors to %d bytes", ErrFormat, align)
	}
	start := (read + uint64(align) - 1) / uint64(align) * uint64(align)
	for name, t := range f.Tensors {
		if t.Offset > size || t.Offset+start+t.Size > size {
			return fmt.Errorf("model: %w: tensor %s has %d bytes at %d, and the file %d", ErrFormat, name, t.Size, t.Offset+start, size)
		}
		t.Offset += start
		f.Tensors[name] = t
	}
	return nil
}

// header reads little-endian values and remembers the first error.
type header struct {
	r     io.Reader
	ahead string // was read; texts are parts of it, since a vocabulary has half a million
	left  uint64 // bytes that may follow
	err   error
}

func (h *header) fail(format string, args ...any) {
	if h.err == nil {
		h.err = fmt.Errorf(format, args...)
	}
}

// bytes returns the next n, or nothing after an error.
func (h *header) bytes(n uint64) string {
	if n > uint64(len(h.ahead)) {
		h.fill(n)
	}
	if h.err != nil {
		return ""
	}
	s := h.ahead[:n]
	h.ahead, h.left = h.ahead[n:], h.left-n
	return s
}

// fill reads until at least n bytes are ahead.
func (h *header) fill(n uint64) {
	if n > h.left {
		h.fail("%d bytes more are wanted where %d are left", n, h.left)
	}
	if h.err != nil {
		return
	}
	p := make([]byte, min(max(n, 1<<18), h.left))
	if _, err := io.ReadFull(h.r, p[copy(p, h.ahead):]); err != nil {
		h.fail("%v", err)
	}
	h.ahead = string(p)
}

// number returns an unsigned one of up to 8 bytes.
func (h *header) number(size uint64) uint64 {
	var p [8]byte
	copy(p[:], h.bytes(size))
	return binary.LittleEndian.Uint64(p[:])
}

func (h *header) word() uint32 { return uint32(h.number(4)) }

// count returns how many things follow that have at least size bytes each.
func (h *header) count(most, size uint64) uint64 {
	n := h.number(8)
	if h.err == nil && (n > most || n*size > h.left) {
		h.fail("it announces %d things where %d bytes are left, and at most %d are read", n, h.left, most)
	}
	if h.err != nil {
		return 0
	}
	return n
}

func (h *header) text() string { return h.bytes(h.count(longestText, 1)) }

// Kinds of values, as files number them.
const (
	float32Kind = 6
	boolKind    = 7
	textKind    = 8
	listKind    = 9
	float64Kind = 12
)

// sizes of the kinds that have one.
var sizes = [...]uint64{1, 1, 2, 2, 4, 4, 4, 1, 0, 0, 8, 8, 8}

func (h *header) value() any {
	kind := h.word()
	if kind != listKind {
		return h.single(kind)
	}
	return h.list(0)
}

// list reads one that is so deep inside others.
func (h *header) list(depth int) any {
	kind := h.word()
	if depth > deepestList || kind >= uint32(len(sizes)) {
		h.fail("a list of kind %d", kind)
		return nil
	}
	n := h.count(longestList, max(sizes[kind], 1))
	switch kind {
	case textKind:
		return list(h, n, h.text)
	case listKind:
		return list(h, n, func() any { return h.list(depth + 1) })
	case boolKind:
		return list(h, n, func() bool { return h.number(1) != 0 })
	case float32Kind, float64Kind:
		return list(h, n, func() float64 { return h.float(kind) })
	}
	return list(h, n, func() int64 { return h.integer(kind) })
}

func list[T any](h *header, n uint64, next func() T) []T {
	all := slices.Grow([]T(nil), int(n))
	for ; n > 0 && h.err == nil; n-- {
		all = append(all, next())
	}
	return all
}

func (h *header) single(kind uint32) any {
	switch {
	case kind >= uint32(len(sizes)):
		h.fail("a value of kind %d", kind)
		return nil
	case kind == textKind:
		return h.text()
	case kind == boolKind:
		return h.number(1) != 0
	case kind == float32Kind || kind == float64Kind:
		return h.float(kind)
	}
	return h.integer(kind)
}

func (h *header) float(kind uint32) float64 {
	if kind == float32Kind {
		return float64(math.Float32frombits(h.word()))
	}
	return math.Float64frombits(h.number(8))
}

func (h *header) integer(kind uint32) int64 {
	n := h.number(sizes[kind])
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

// tensor reads one whose offset counts from where the numbers begin.
func (h *header) tensor() Tensor {
	dims := h.word()
	if dims == 0 || dims > 4 {
		h.fail("a tensor of %d dimensions", dims)
		return Tensor{}
	}
	t, n := Tensor{}, uint64(1)
	for range dims {
		d := h.number(8)
		if d == 0 || d > mostBytes/n {
			h.fail("a tensor with a side of %d", d)
			return Tensor{}
		}
		t.Shape, n = append(t.Shape, d), n*d
	}
	t.Type = Type(h.word())
	t.Offset = h.number(8)
	form, err := t.Type.form()
	if err != nil { // it may be one that nobody reads
		return t
	}
	if t.Shape[0]%form.elements != 0 {
		h.fail("rows of %d in blocks of %d", t.Shape[0], form.elements)
	}
	t.Size = n / form.elements * form.bytes
	return t
}
