package oip

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"

	"github.com/x448/float16"

	"idlemesh/gpu/model/onnx"
)

// Datatype returns the protocol's name of an element type, or "" if it has none.
func Datatype(t onnx.DataType) string {
	return map[onnx.DataType]string{
		onnx.Bool: "BOOL", onnx.Uint8: "UINT8", onnx.Uint16: "UINT16", onnx.Uint32: "UINT32", onnx.Uint64: "UINT64",
		onnx.Int8: "INT8", onnx.Int16: "INT16", onnx.Int32: "INT32", onnx.Int64: "INT64",
		onnx.Float16: "FP16", onnx.BFloat16: "BF16", onnx.Float32: "FP32", onnx.Float64: "FP64",
	}[t]
}

func isSigned(t onnx.DataType) bool {
	return t == onnx.Int8 || t == onnx.Int16 || t == onnx.Int32 || t == onnx.Int64
}

// byteSize returns the size of a tensor's data, if its shape is valid and the size is within MaxBody.
func byteSize(t onnx.DataType, shape []int) (size int, ok bool) {
	const maxRank = 32
	if len(shape) > maxRank || slices.ContainsFunc(shape, func(d int) bool { return d < 0 || d > math.MaxInt32 }) {
		return 0, false
	}
	size = t.Size()
	for _, d := range shape {
		size = min(size*d, MaxBody+1)
	}
	return size, size <= MaxBody && t.Size() > 0
}

// parseElements converts a valid JSON array, which may be nested, to at most size bytes of little-endian elements.
func parseElements(t onnx.DataType, array []byte, size int) (data []byte, err error) {
	if !bytes.HasPrefix(array, []byte("[")) {
		return nil, errors.New(`it needs an array in "data", or the parameter binary_data_size`)
	}
	isSeparator := func(r rune) bool { return r == '[' || r == ']' || r == ',' || r <= ' ' }
	for word := range bytes.FieldsFuncSeq(array, isSeparator) {
		bits, err := parseElement(t, string(word))
		if err != nil {
			return nil, fmt.Errorf("%.40s is not a valid %s", word, Datatype(t))
		}
		if len(data) == size {
			return nil, fmt.Errorf("it has more than the %d elements of its shape", size/t.Size())
		}
		data = binary.LittleEndian.AppendUint64(data, bits)[:len(data)+t.Size()]
	}
	return data, nil
}

func parseElement(t onnx.DataType, word string) (bits uint64, err error) {
	switch {
	case t == onnx.Bool:
		truth, err := strconv.ParseBool(word)
		if truth {
			bits = 1
		}
		return bits, err
	case isSigned(t):
		v, err := strconv.ParseInt(word, 10, 8*t.Size())
		return uint64(v), err
	case !t.IsFloat():
		return strconv.ParseUint(word, 10, 8*t.Size())
	}
	v, err := strconv.ParseFloat(word, max(32, 8*t.Size()))
	single := math.Float32bits(float32(v))
	switch t {
	case onnx.Float16:
		return uint64(float16.Fromfloat32(float32(v)).Bits()), err
	case onnx.BFloat16: // Round to the nearest, and to even on a tie.
		return uint64(single+0x7fff+single>>16&1) >> 16, err
	case onnx.Float32:
		return uint64(single), err
	}
	return math.Float64bits(v), err
}

// formatElements converts little-endian elements to a flat JSON array.
func formatElements(t onnx.DataType, data []byte) ([]byte, error) {
	array := []byte{'['}
	for element := range slices.Chunk(data, t.Size()) {
		var word [8]byte
		copy(word[:], element)
		if len(array) > 1 {
			array = append(array, ',')
		}
		bits, unused := binary.LittleEndian.Uint64(word[:]), 64-8*t.Size()
		switch {
		case t == onnx.Bool:
			array = strconv.AppendBool(array, bits != 0)
		case isSigned(t):
			array = strconv.AppendInt(array, int64(bits)<<unused>>unused, 10)
		case !t.IsFloat():
			array = strconv.AppendUint(array, bits, 10)
		default:
			v := toFloat(t, bits)
			if math.IsNaN(v) || math.IsInf(v, 0) {
				return nil, fmt.Errorf("it contains %v, which JSON cannot represent; set its parameter binary_data", v)
			}
			array = strconv.AppendFloat(array, v, 'g', -1, max(32, 8*t.Size()))
		}
	}
	return append(array, ']'), nil
}

func toFloat(t onnx.DataType, bits uint64) float64 {
	switch t {
	case onnx.Float16:
		return float64(float16.Frombits(uint16(bits)).Float32())
	case onnx.BFloat16:
		return float64(math.Float32frombits(uint32(bits) << 16))
	case onnx.Float32:
		return float64(math.Float32frombits(uint32(bits)))
	}
	return math.Float64frombits(bits)
}
