package onnx

import (
	"encoding/binary"
	"slices"

	"idlemesh/gpu/internal/runner/abort"
	"idlemesh/gpu/internal/runner/array"
)

// A DataType is an element type, numbered as in ONNX. Its String method returns NumPy's name for it, and its Size
// method the bytes per element.
type DataType = array.Type

// These are the supported element types. Every floating-point type is computed as float32, except for the float64
// of PyTorch's graphs.
const (
	Float32  = array.Float32
	Float16  = array.Float16
	BFloat16 = array.BFloat16
	Float64  = array.Float64
	Int8     = array.Int8
	Int16    = array.Int16
	Int32    = array.Int32
	Int64    = array.Int64
	Uint8    = array.Uint8
	Uint16   = array.Uint16
	Uint32   = array.Uint32
	Uint64   = array.Uint64
	Bool     = array.Bool
)

// A Tensor is an input or an output of a model.
type Tensor struct {
	Name  string
	Type  DataType
	Shape []int
	// Data holds the elements in row-major order and little-endian, with one byte for a bool.
	Data []byte
}

// FromFloat32 returns a float32 tensor that shares memory with the elements.
func FromFloat32(name string, shape []int, elements []float32) Tensor {
	return Tensor{name, Float32, shape, (&array.Array{Type: Float32, F: elements}).Bytes()}
}

// FromInt64 returns an int64 tensor with a copy of the elements.
func FromInt64(name string, shape []int, elements []int64) Tensor {
	data := make([]byte, 0, 8*len(elements))
	for _, v := range elements {
		data = binary.LittleEndian.AppendUint64(data, uint64(v))
	}
	return Tensor{name, Int64, shape, data}
}

// Float32s returns the elements converted to float32. The result may share memory with Data.
func (t Tensor) Float32s() (elements []float32, err error) {
	err = abort.Catch(func() { elements = array.Decode(t.Type, t.Shape, t.Data).Cast(Float32).F })
	return elements, err
}

// Float64s returns the elements converted to float64.
func (t Tensor) Float64s() (elements []float64, err error) {
	stored := t.Type
	if stored == Float64 {
		stored = array.Double
	}
	err = abort.Catch(func() {
		a := array.Decode(stored, t.Shape, t.Data)
		for i := range a.Len() {
			elements = append(elements, a.At(i))
		}
	})
	return elements, err
}

// external returns the type that stands for t outside the runner.
func external(t array.Type) DataType {
	if t == array.Double {
		return Float64
	}
	return t
}

func tensorOf(name string, a *array.Array) Tensor {
	return Tensor{name, external(a.Type), slices.Clone(a.Shape), a.Bytes()}
}

// Int64s returns the elements converted to int64.
func (t Tensor) Int64s() (elements []int64, err error) {
	err = abort.Catch(func() { elements = array.Decode(t.Type, t.Shape, t.Data).Cast(Int64).I })
	return elements, err
}

func (t Tensor) info() Info { return Info{Type: t.Type, Shape: append([]int{}, t.Shape...)} }
