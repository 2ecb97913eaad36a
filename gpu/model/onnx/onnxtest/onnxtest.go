// Package onnxtest writes test models. They are described in a short text form.
package onnxtest

import (
	"encoding/binary"
	"math"
	"slices"
	"strconv"
	"strings"

	"idlemesh/gpu/model/onnx"
)

// A Graph describes a model or a subgraph.
type Graph struct {
	Inputs, Outputs []onnx.Info
	Weights         []onnx.Tensor
	// Code lists nodes, separated by newlines or semicolons, in the form "y,z = Op a b name=value".
	//
	// An input is a name, _ if it is omitted, or a constant: 0.5 is float32, 2 is int64 and [1,2] is an int64 vector.
	// An attribute is such a constant, the name of a subgraph, or else a string. Strings that | separates are a list.
	Code      string
	Subgraphs map[string]Graph
	// External is the location of a file that holds the weights. Empty means the model file itself.
	External string
}

// Values declares tensors of one type and of any shape.
func Values(t onnx.DataType, names ...string) (infos []onnx.Info) {
	for _, name := range names {
		infos = append(infos, onnx.Info{Name: name, Type: t})
	}
	return infos
}

// Model returns the model file for operator set 18.
func (g Graph) Model() []byte {
	return slices.Concat(Message(7, g.encode()), Message(8, Varint(2, 18)))
}

// ExternalData returns the contents of the file that External names.
func (g Graph) ExternalData() (data []byte) {
	for _, t := range g.Weights {
		data = append(data, t.Data...)
	}
	return data
}

// Varint encodes an integer field of a protocol buffer.
func Varint(field, v int) []byte {
	return binary.AppendUvarint(binary.AppendUvarint(nil, uint64(field<<3)), uint64(v))
}

// Message encodes a length-delimited field of a protocol buffer.
func Message(field int, parts ...[]byte) []byte {
	body := slices.Concat(parts...)
	return append(binary.AppendUvarint(binary.AppendUvarint(nil, uint64(field<<3|2)), uint64(len(body))), body...)
}

func text(field int, s string) []byte { return Message(field, []byte(s)) }

func (g Graph) encode() (b []byte) {
	constants := map[string]bool{}
	for line := range strings.FieldsFuncSeq(g.Code, func(r rune) bool { return r == '\n' || r == ';' }) {
		words := strings.Fields(line)
		if len(words) == 0 {
			continue
		}
		b = append(b, g.node(words)...)
		for _, word := range words[3:] {
			if t, ok := literal(word); ok && !constants[word] {
				constants[word], b = true, append(b, Message(5, header(t), Message(9, t.Data))...)
			}
		}
	}
	offset := 0
	for _, t := range g.Weights {
		data := Message(9, t.Data)
		if g.External != "" {
			data = slices.Concat(Varint(14, 1), Message(13, text(1, "location"), text(2, g.External)),
				Message(13, text(1, "offset"), text(2, strconv.Itoa(offset))))
		}
		b, offset = append(b, Message(5, header(t), data)...), offset+len(t.Data)
	}
	return slices.Concat(b, declare(11, g.Inputs), declare(12, g.Outputs))
}

func (g Graph) node(words []string) []byte {
	b := text(4, words[2])
	for name := range strings.SplitSeq(words[0], ",") {
		b = append(b, text(2, name)...)
	}
	for _, word := range words[3:] {
		if name, value, ok := strings.Cut(word, "="); ok {
			b = append(b, Message(5, text(1, name), g.attribute(value))...)
		} else {
			b = append(b, text(1, strings.TrimPrefix(word, "_"))...)
		}
	}
	return Message(1, b)
}

func (g Graph) attribute(value string) (b []byte) {
	t, ok := literal(value)
	switch sub, isGraph := g.Subgraphs[value]; {
	case isGraph:
		return Message(6, sub.encode())
	case strings.Contains(value, "|"):
		for s := range strings.SplitSeq(value, "|") {
			b = append(b, text(9, s)...)
		}
		return b
	case !ok:
		return text(4, value)
	case t.Type == onnx.Float32:
		return append([]byte{2<<3 | 5}, t.Data...)
	}
	for word := range slices.Chunk(t.Data, 8) {
		b = append(b, Varint(8, int(binary.LittleEndian.Uint64(word)))...)
	}
	return b
}

func literal(word string) (t onnx.Tensor, ok bool) {
	var numbers []int64
	for part := range strings.SplitSeq(strings.Trim(word, "[]"), ",") {
		n, err := strconv.ParseInt(part, 10, 64)
		if err != nil {
			f, err := strconv.ParseFloat(word, 32)
			return onnx.FromFloat32(word, nil, []float32{float32(f)}), err == nil && !math.IsNaN(f)
		}
		numbers = append(numbers, n)
	}
	if word[0] == '[' {
		return onnx.FromInt64(word, []int{len(numbers)}, numbers), true
	}
	return onnx.FromInt64(word, nil, numbers), true
}

func header(t onnx.Tensor) []byte {
	b := slices.Concat(text(8, t.Name), Varint(2, int(t.Type)))
	for _, d := range t.Shape {
		b = append(b, Varint(1, d)...)
	}
	return b
}

func declare(field int, infos []onnx.Info) (b []byte) {
	for _, info := range infos {
		var shape []byte
		for _, d := range info.Shape {
			if d < 0 {
				shape = append(shape, Message(1, text(2, "n"))...)
			} else {
				shape = append(shape, Message(1, Varint(1, d))...)
			}
		}
		if info.Shape != nil {
			shape = Message(2, shape)
		}
		b = append(b, Message(field, text(1, info.Name), Message(2, Message(1, Varint(1, int(info.Type)), shape)))...)
	}
	return b
}
