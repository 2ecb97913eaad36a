package onnx

import (
	"io"
	"slices"

	"idlemesh/gpu/internal/runner/abort"
	"idlemesh/gpu/internal/runner/array"
	"idlemesh/gpu/internal/runner/npy"
	"idlemesh/gpu/internal/runner/proto"
)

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
	err = abort.Catch(func() {
		header, start := npy.Read(file)
		h = npyHeader{Tensor{Type: header.Type, Shape: header.Shape}, header.ColumnMajor, start}
		if header.BigEndian || header.Complex {
			abort.Errorf("dtype %q is not supported; use little-endian real numbers or booleans", header.DType())
		}
		if file.Size()-start > array.MaxBytes {
			abort.Errorf("%v exceeds %d MiB", h.info(), array.MaxBytes>>20)
		}
	})
	return h, err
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
	_, err := w.Write(npy.Header{Type: t.Type, Shape: t.Shape}.Bytes())
	return err
}
