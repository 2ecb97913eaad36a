// Package onnxgraph builds ONNX models whose weights stay in safetensors files.
//
// An architecture is written as a forward pass over a Builder. The weights become external data of the graph, so a
// checkpoint is neither converted nor copied. A Builder is not safe for concurrent use.
package onnxgraph

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"io"
	"math"
	"slices"
	"strconv"

	"idlemesh/gpu/model/onnx"
)

const opset = 20 // the first operator set with Gelu

// A Value names a tensor of the graph.
type Value string

// An Attribute is an encoded attribute of a node.
type Attribute []byte

// An Argument is a Value or an Attribute.
type Argument interface{ encode() []byte }

func (v Value) encode() []byte     { return text(1, string(v)) }
func (a Attribute) encode() []byte { return message(5, a) }

// Int returns an integer attribute.
func Int(name string, v int) Attribute { return slices.Concat(text(1, name), varint(3, v)) }

// Ints returns an attribute with a list of integers.
func Ints(name string, values ...int) Attribute {
	b := text(1, name)
	for _, v := range values {
		b = append(b, varint(8, v)...)
	}
	return b
}

// Float returns a floating-point attribute.
func Float(name string, v float32) Attribute {
	const fixed32 = 5
	return binary.LittleEndian.AppendUint32(append(text(1, name), 2<<3|fixed32), math.Float32bits(v))
}

// Text returns a string attribute.
func Text(name, v string) Attribute { return slices.Concat(text(1, name), text(4, v)) }

// A Builder collects the nodes of a graph. Model reports the first error, so callers check only once.
type Builder struct {
	*Checkpoint
	// Type is the element type of the last matrix that the graph has used.
	Type onnx.DataType

	graph []byte // the encoded GraphProto
	count int    // of generated names
	err   error
}

func (b *Builder) newValue() Value {
	b.count++
	return Value("/" + strconv.Itoa(b.count))
}

// Op adds a node with one output.
func (b *Builder) Op(op string, args ...Argument) Value {
	out := b.newValue()
	b.node(op, out, args...)
	return out
}

func (b *Builder) node(op string, out Value, args ...Argument) {
	node := slices.Concat(text(2, string(out)), text(4, op))
	for _, a := range args {
		node = append(node, a.encode()...)
	}
	b.graph = append(b.graph, message(1, node)...)
}

// Input declares an input. A dimension is an int, or a string that names a dynamic one.
func (b *Builder) Input(name string, t onnx.DataType, dims ...any) Value {
	b.graph = append(b.graph, message(11, valueInfo(name, t, dims))...)
	return Value(name)
}

// Output declares v as a float32 output. Its dimensions are given as for Input.
func (b *Builder) Output(name string, v Value, dims ...any) {
	b.node("Identity", Value(name), v)
	b.graph = append(b.graph, message(12, valueInfo(name, onnx.Float32, dims))...)
}

// constant adds a tensor that is stored in the graph. It must not be a large one of floats, because a device loads
// those from a job input, and the graph is in none.
func (b *Builder) constant(t onnx.Tensor) Value {
	return b.initializer(t.Type, t.Shape, message(9, t.Data))
}

// Scalar adds a float32 constant.
func (b *Builder) Scalar(v float32) Value { return b.constant(onnx.FromFloat32("", nil, []float32{v})) }

// Index adds an int64 scalar.
func (b *Builder) Index(v int) Value { return b.constant(onnx.FromInt64("", nil, []int64{int64(v)})) }

// Indices adds an int64 vector.
func (b *Builder) Indices(values ...int) Value {
	wide := make([]int64, len(values))
	for i, v := range values {
		wide[i] = int64(v)
	}
	return b.constant(onnx.FromInt64("", []int{len(wide)}, wide))
}

// Weight adds a tensor of the checkpoint as float32.
func (b *Builder) Weight(name string, shape ...int) Value {
	const external = 1
	w, err := b.Checkpoint.Weight(name, shape...)
	b.err = cmp.Or(b.err, err)
	entry := func(key, value string) []byte { return message(13, text(1, key), text(2, value)) }
	v := b.initializer(w.Type, shape, slices.Concat(varint(14, external), entry("location", strconv.Itoa(w.shard)),
		entry("offset", strconv.FormatUint(w.Offset, 10))))
	if len(shape) == 2 {
		b.Type = w.Type
	}
	if w.Type != onnx.Float32 {
		return b.Op("Cast", v, Int("to", int(onnx.Float32)))
	}
	return v
}

func (b *Builder) initializer(t onnx.DataType, shape []int, data []byte) Value {
	v := b.newValue()
	header := slices.Concat(text(8, string(v)), varint(2, int(t)))
	for _, d := range shape {
		header = append(header, varint(1, d)...)
	}
	b.graph = append(b.graph, message(5, header, data)...)
	return v
}

// Model loads the finished graph.
func (b *Builder) Model() (*onnx.Model, error) {
	if b.err != nil {
		return nil, b.err
	}
	file := slices.Concat(message(7, b.graph), message(8, varint(2, opset)))
	r := io.NewSectionReader(bytes.NewReader(file), 0, int64(len(file)))
	return onnx.Load(onnx.File{SectionReader: r}, func(location string) (onnx.File, error) {
		i, err := strconv.Atoi(location)
		return b.shards[i].file, err
	})
}

func valueInfo(name string, t onnx.DataType, dims []any) []byte {
	var shape []byte
	for _, d := range dims {
		switch d := d.(type) {
		case int:
			shape = append(shape, message(1, varint(1, d))...)
		case string:
			shape = append(shape, message(1, text(2, d))...)
		}
	}
	return slices.Concat(text(1, name), message(2, message(1, varint(1, int(t)), message(2, shape))))
}

// The following functions encode one field of a protocol buffer. The field numbers are those of onnx.proto.

func varint(field, v int) []byte {
	return binary.AppendUvarint(binary.AppendUvarint(nil, uint64(field<<3)), uint64(v))
}

func message(field int, parts ...[]byte) []byte {
	body := slices.Concat(parts...)
	return append(binary.AppendUvarint(binary.AppendUvarint(nil, uint64(field<<3|2)), uint64(len(body))), body...)
}

func text(field int, s string) []byte { return message(field, []byte(s)) }
