// Package npy reads and writes the headers of NumPy's .npy files.
//
// Functions report a malformed file through package abort.
package npy

import (
	"encoding/binary"
	"fmt"
	"io"
	"math"
	"slices"
	"strconv"
	"strings"

	"idlemesh/gpu/internal/runner/abort"
	"idlemesh/gpu/internal/runner/array"
)

const (
	magic     = "\x93NUMPY"
	alignment = 64
	maxHeader = 1 << 16
)

// codes holds NumPy's code for each type that it has, without the byte order.
var codes = [...]string{
	array.Float16: "f2", array.Float32: "f4", array.Float64: "f8", array.Bool: "b1",
	array.Int8: "i1", array.Int16: "i2", array.Int32: "i4", array.Int64: "i8",
	array.Uint8: "u1", array.Uint16: "u2", array.Uint32: "u4", array.Uint64: "u8",
}

// complexCodes holds NumPy's code for the complex type whose real and imaginary parts have each float type.
var complexCodes = [...]string{array.Float32: "c8", array.Float64: "c16"}

// A Header describes the array in a file.
type Header struct {
	Type  array.Type
	Shape []int
	// Complex says that each element is two numbers of the type.
	Complex     bool
	BigEndian   bool
	ColumnMajor bool
}

// IsFile reports whether a file begins as a .npy file does.
func IsFile(file io.ReaderAt) bool {
	var prefix [len(magic)]byte
	n, _ := file.ReadAt(prefix[:], 0)
	return string(prefix[:n]) == magic
}

// Read returns a file's header and the offset of its elements. It checks that the rest of the file is exactly those.
func Read(file *io.SectionReader) (h Header, start int64) {
	h, start = ReadLarge(file)
	array.Count(h.Shape)
	return h, start
}

// ReadLarge returns a file's header and the offset of its elements, and checks that the rest of the file is exactly
// those. Unlike Read, it requires only each row to be small enough for an array, and not the whole.
func ReadLarge(file *io.SectionReader) (h Header, start int64) {
	var prefix [12]byte
	if n, _ := file.ReadAt(prefix[:], 0); n < len(prefix) || string(prefix[:len(magic)]) != magic {
		abort.Errorf("not a .npy file; write it with numpy.save")
	}
	from, length := int64(12), int64(binary.LittleEndian.Uint32(prefix[8:]))
	if version := prefix[len(magic)]; version == 1 {
		from, length = 10, length&0xffff
	}
	start = from + length
	if length > maxHeader || start > file.Size() {
		abort.Errorf("the .npy header is truncated or too long")
	}
	text := make([]byte, length)
	_, err := io.ReadFull(io.NewSectionReader(file, from, length), text)
	abort.On(err)
	h.parse(strings.ReplaceAll(string(text), " ", ""))

	want := int64(h.ElementSize())
	if len(h.Shape) > 0 {
		rows := int64(array.Count(h.Shape[:1]))
		want *= int64(array.Count(h.Shape[1:]))
		if rows > math.MaxInt64/max(want, 1) {
			abort.Errorf("shape %v has more elements than a file can hold", h.Shape)
		}
		want *= rows
	}
	if have := file.Size() - start; have != want {
		abort.Errorf("an array of dtype %q and shape %v needs %d bytes, but the file has %d", h.DType(), h.Shape, want, have)
	}
	return h, start
}

// ElementSize returns the bytes of an element.
func (h Header) ElementSize() int {
	if h.Complex {
		return 2 * h.Type.Size()
	}
	return h.Type.Size()
}

// parse reads the Python dictionary of a header, from which spaces have been removed.
func (h *Header) parse(text string) {
	between := func(start, end string) string {
		_, rest, found := strings.Cut(text, start)
		value, _, closed := strings.Cut(rest, end)
		if !found || !closed {
			abort.Errorf("the .npy header does not describe a plain array")
		}
		return value
	}
	dtype := between("'descr':'", "'")
	code := strings.TrimLeft(dtype, "<>|=")
	h.BigEndian = strings.HasPrefix(dtype, ">")
	h.Complex = strings.HasPrefix(code, "c")
	h.Type = array.Type(slices.Index(h.codes(), code))
	if h.Type <= 0 {
		abort.Errorf("dtype %q is not supported; use numbers or booleans", dtype)
	}
	h.ColumnMajor = strings.Contains(text, "'fortran_order':True")
	h.Shape = []int{}
	for field := range strings.FieldsFuncSeq(between("'shape':(", ")"), func(r rune) bool { return r == ',' }) {
		d, err := strconv.Atoi(field)
		if err != nil {
			abort.Errorf("the .npy header has the invalid dimension %q", field)
		}
		h.Shape = append(h.Shape, d)
	}
}

func (h Header) codes() []string {
	if h.Complex {
		return complexCodes[:]
	}
	return codes[:]
}

// DType returns the element type as a header spells it, such as "<f4". NumPy must have the type.
func (h Header) DType() string {
	code := h.codes()[h.Type]
	switch {
	case h.Type.Size() == 1:
		return "|" + code
	case h.BigEndian:
		return ">" + code
	}
	return "<" + code
}

// Bytes returns the part of a file that precedes the elements.
func (h Header) Bytes() []byte {
	const versionAndLength = 4
	var lengths []string
	for _, d := range h.Shape {
		lengths = append(lengths, strconv.Itoa(d))
	}
	shape := strings.Join(lengths, ", ")
	if len(h.Shape) == 1 {
		shape += ","
	}
	columnMajor := "False"
	if h.ColumnMajor {
		columnMajor = "True"
	}
	text := fmt.Sprintf("{'descr': '%s', 'fortran_order': %s, 'shape': (%s), }", h.DType(), columnMajor, shape)
	text += strings.Repeat(" ", alignment-1-(len(magic)+versionAndLength+len(text))%alignment) + "\n"
	return append(binary.LittleEndian.AppendUint16([]byte(magic+"\x01\x00"), uint16(len(text))), text...)
}
