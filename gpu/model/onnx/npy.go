package onnx

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"

	"idlemesh/gpu/internal/runner/abort"
	"idlemesh/gpu/internal/runner/array"
	"idlemesh/gpu/internal/runner/proto"
)

const (
	npyMagic     = "\x93NUMPY"
	npyAlignment = 64
	maxNPYHeader = 1 << 16
)

// npyTypes holds NumPy's code for each type that it has, without the byte order.
var npyTypes = [...]string{Float16: "f2", Float32: "f4", Float64: "f8", Int8: "i1", Int16: "i2", Int32: "i4",
	Int64: "i8", Uint8: "u1", Uint16: "u2", Uint32: "u4", Uint64: "u8", Bool: "b1"}

// An npyHeader describes the array in a .npy file.
type npyHeader struct {
	Tensor
	columnMajor bool
	start       int64 // of the data
}

// StatNPY returns the type and the shape of the array in a NumPy .npy file, and checks the file's length.
func StatNPY(file *io.SectionReader) (Tensor, error) {
	h, err := readNPYHeader(file)
	return h.Tensor, err
}

// ReadNPY reads a NumPy .npy file. The tensor has no name.
func ReadNPY(file *io.SectionReader) (Tensor, error) {
	h, err := readNPYHeader(file)
	if err != nil {
		return Tensor{}, err
	}
	h.Data = make([]byte, file.Size()-h.start)
	if err := proto.ReadAt(file, h.Data, h.start); err != nil {
		return Tensor{}, err
	}
	if h.columnMajor {
		h.Data = toRowMajor(h.Tensor)
	}
	return h.Tensor, nil
}

func toRowMajor(t Tensor) []byte {
	reversed := slices.Clone(t.Shape)
	slices.Reverse(reversed)
	strides, size, data := array.Strides(reversed), t.Type.Size(), make([]byte, len(t.Data))
	slices.Reverse(strides)
	for i, index := range array.Indices(t.Shape) {
		copy(data[i*size:][:size], t.Data[array.Offset(index, strides)*size:])
	}
	return data
}

func readNPYHeader(file *io.SectionReader) (h npyHeader, err error) {
	var prefix [12]byte
	if proto.ReadAt(file, prefix[:], 0) != nil || string(prefix[:len(npyMagic)]) != npyMagic {
		return h, errors.New("not a .npy file; write it with numpy.save")
	}
	from, length := int64(12), int64(binary.LittleEndian.Uint32(prefix[8:]))
	if prefix[6] == 1 {
		from, length = 10, length&0xffff
	}
	if h.start = from + length; length > maxNPYHeader || h.start > file.Size() {
		return h, errors.New("the .npy header is truncated or too long")
	}
	text := make([]byte, length)
	err = abort.Catch(func() {
		abort.On(proto.ReadAt(file, text, from))
		h.parse(strings.ReplaceAll(string(text), " ", ""))
		if want, have := int64(array.Count(h.Shape)*h.Type.Size()), file.Size()-h.start; want != have {
			abort.Errorf("%v needs %d bytes, but the file has %d", h.info(), want, have)
		} else if want > array.MaxBytes {
			abort.Errorf("%v exceeds %d MiB", h.info(), array.MaxBytes>>20)
		}
	})
	return h, err
}

// parse reads the Python dictionary of a header, from which spaces have been removed.
func (h *npyHeader) parse(text string) {
	between := func(start, end string) string {
		_, rest, found := strings.Cut(text, start)
		value, _, closed := strings.Cut(rest, end)
		if !found || !closed {
			abort.Errorf("the .npy header does not describe a plain array")
		}
		return value
	}
	descr := between("'descr':'", "'")
	code := strings.TrimLeft(descr, "<|=")
	if h.Type = DataType(slices.Index(npyTypes[:], code)); h.Type <= 0 {
		abort.Errorf("dtype %q is not supported; use little-endian numbers or booleans", descr)
	}
	h.columnMajor, h.Shape = strings.Contains(text, "'fortran_order':True"), []int{}
	for field := range strings.FieldsFuncSeq(between("'shape':(", ")"), func(r rune) bool { return r == ',' }) {
		d, err := strconv.Atoi(field)
		if err != nil {
			abort.Errorf("the .npy header has the invalid dimension %q", field)
		}
		h.Shape = append(h.Shape, d)
	}
}

// WriteNPY writes a tensor as a NumPy .npy file. NumPy has no bfloat16, so that type is written as float32.
func WriteNPY(w io.Writer, t Tensor) error {
	if t.Type == BFloat16 {
		elements, err := t.Float32s()
		if err != nil {
			return err
		}
		t = FromFloat32(t.Name, t.Shape, elements)
	}
	if err := abort.Catch(func() {
		if size := t.Type.Size(); size == 0 || len(t.Data) != size*array.Count(t.Shape) {
			abort.Errorf("%d bytes are not a tensor of %v", len(t.Data), t.info())
		}
	}); err != nil {
		return err
	}
	if err := WriteNPYHeader(w, t); err != nil {
		return err
	}
	_, err := w.Write(t.Data)
	return err
}

// WriteNPYHeader writes the part of a .npy file that precedes the elements. NumPy must have the tensor's type.
func WriteNPYHeader(w io.Writer, t Tensor) error {
	order, shape := "<", ""
	if t.Type.Size() == 1 {
		order = "|"
	}
	for _, d := range t.Shape {
		shape += strconv.Itoa(d) + ", "
	}
	shape = strings.TrimSuffix(shape, ", ")
	if len(t.Shape) == 1 {
		shape += ","
	}
	text := fmt.Sprintf("{'descr': '%s%s', 'fortran_order': False, 'shape': (%s), }", order, npyTypes[t.Type], shape)
	text += strings.Repeat(" ", npyAlignment-1-(len(text)+10)%npyAlignment) + "\n"
	header := binary.LittleEndian.AppendUint16([]byte(npyMagic+"\x01\x00"), uint16(len(text)))
	_, err := w.Write(append(header, text...))
	return err
}
