// Package tensor records tensor operations as kernel commands, and derives their gradients.
//
// A Tensor is a view of device memory with a shape, so a model can be written as a sequence of operations without
// spelling out command fields. Nothing runs until the caller submits the commands, and the device checks shapes then.
//
// A model that is written against Ops can be recorded in two ways. A Recorder writes each result where the model says,
// which suits inference on fixed buffers. A Tape keeps every result apart, records the backward pass from one gradient
// rule for each operation, and then places the tensors in an Arena by their lifetimes. No type here is safe for
// concurrent use.
package tensor

import (
	"encoding/binary"
	"slices"

	"idlemesh/gpu/kernel"
)

// A Tensor is a row-major matrix in a device buffer. The zero value stands for an absent tensor.
type Tensor struct {
	kernel.Operand
	Rows, Cols int
}

// New returns a float32 tensor at the start of a buffer.
func New(b kernel.Buffer, rows, cols int) Tensor {
	return Tensor{kernel.Operand{Buffer: b}, rows, cols}
}

// As returns t with another element type.
func (t Tensor) As(dtype kernel.DType) Tensor {
	t.Type = dtype
	return t
}

// Exists reports whether t refers to a buffer. Models use it for optional weights.
func (t Tensor) Exists() bool { return t.Buffer != 0 }

// Slice returns a view of n rows, starting at row first.
func (t Tensor) Slice(first, n int) Tensor {
	t.Offset += uint64(first) * uint64(t.rowBytes())
	t.Rows = n
	return t
}

// Shaped returns a view of the start of t with another shape.
func (t Tensor) Shaped(rows, cols int) Tensor { return Tensor{t.Operand, rows, cols} }

// Row returns a view of row i.
func (t Tensor) Row(i int) Tensor { return t.Slice(i, 1) }

// Reshape returns a view of the same elements with cols columns.
func (t Tensor) Reshape(cols int) Tensor {
	t.Rows, t.Cols = t.Rows*t.Cols/cols, cols
	return t
}

func (t Tensor) elements() int { return t.Rows * t.Cols }

// from returns a view of the elements of t from the given one on, with the shape of t.
func (t Tensor) from(element int) Tensor {
	t.Offset += 4 * uint64(element)
	return t
}

func (t Tensor) rowBytes() int {
	switch t.Type {
	case kernel.F32, kernel.I32:
		return 4 * t.Cols
	case kernel.Q8:
		return t.Cols / kernel.Block * 4 * kernel.Q8.BlockWords()
	}
	return t.Type.Format().Size(t.Cols)
}

// Write copies values to the start of t.
func Write[T int32 | float32](dev kernel.Device, t Tensor, values []T) error {
	p, _ := binary.Append(nil, binary.LittleEndian, values) // Both element types have a fixed size.
	return dev.Write(t.Buffer, t.Offset, p)
}

// Read returns the elements of t. It waits for the commands that were submitted before it.
func Read[T int32 | float32](dev kernel.Device, t Tensor) ([]T, error) {
	p, values := make([]byte, 4*t.Rows*t.Cols), make([]T, t.Rows*t.Cols)
	err := dev.Read(t.Buffer, t.Offset, p)
	_, _ = binary.Decode(p, binary.LittleEndian, values) // p has exactly the size of values.
	return values, err
}

// An Allocator creates tensors on a device. After a failure it allocates nothing more, so callers check Err once.
type Allocator struct {
	Device kernel.Device
	Err    error
}

// New allocates a zeroed tensor of 4-byte elements.
func (a *Allocator) New(rows, cols int) Tensor {
	t := Tensor{Rows: rows, Cols: cols}
	if a.Err == nil {
		t.Buffer, a.Err = a.Device.Alloc(4 * max(1, uint64(rows)*uint64(cols)))
	}
	return t
}

// FromBytes allocates a tensor with the given little-endian float32 data.
func (a *Allocator) FromBytes(rows, cols int, data []byte) Tensor {
	t := a.New(rows, cols)
	if a.Err == nil {
		a.Err = a.Device.Write(t.Buffer, 0, data)
	}
	return t
}

// Vector allocates a tensor of one row with the given values.
func (a *Allocator) Vector(values []float32) Tensor {
	t := a.New(1, len(values))
	if a.Err == nil {
		a.Err = Write(a.Device, t, values)
	}
	return t
}

// Repeat allocates a tensor of one row that holds a value n times.
func (a *Allocator) Repeat(v float64, n int) Tensor {
	return a.Vector(slices.Repeat([]float32{float32(v)}, n))
}
