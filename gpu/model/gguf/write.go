package gguf

import (
	"encoding/binary"
	"fmt"
	"io"
	"maps"
	"math"
	"slices"
)

// A Part is a tensor to write. The length of Data must match Shape and Type.
type Part struct {
	Name  string
	Type  Type
	Shape []uint64 // innermost dimension first
	Data  []byte
}

// Write writes a GGUF file deterministically. Metadata values have the types of File.Values; integers and floats are
// stored in 32 bits, as other readers expect.
func Write(w io.Writer, values map[string]any, parts []Part) error {
	names, tensors := make([]string, len(parts)), make([]Tensor, len(parts))
	for i, p := range parts {
		names[i], tensors[i] = p.Name, Tensor{Type: p.Type, Shape: p.Shape, Size: uint64(len(p.Data))}
	}
	if err := writeHeader(w, values, names, tensors); err != nil {
		return err
	}
	for _, p := range parts {
		if err := writePadded(w, p.Data); err != nil {
			return err
		}
	}
	return nil
}

// writeHeader writes everything before the data of the tensors, which must follow in the same order.
func writeHeader(w io.Writer, values map[string]any, names []string, tensors []Tensor) error {
	le := binary.LittleEndian
	b := le.AppendUint32([]byte(magic), 3)
	b = le.AppendUint64(b, uint64(len(tensors)))
	b = le.AppendUint64(b, uint64(len(values)))
	var err error
	for _, name := range slices.Sorted(maps.Keys(values)) {
		if b, err = appendValue(appendString(b, name), values[name]); err != nil {
			return fmt.Errorf("model: %s: %w", name, err)
		}
	}
	off := uint64(0)
	for i, t := range tensors {
		b = le.AppendUint32(appendString(b, names[i]), uint32(len(t.Shape)))
		for _, d := range t.Shape {
			b = le.AppendUint64(b, d)
		}
		b = le.AppendUint64(le.AppendUint32(b, uint32(t.Type)), off)
		off += (t.Size + 31) &^ 31
	}
	return writePadded(w, b)
}

func writePadded(w io.Writer, b []byte) error {
	if _, err := w.Write(b); err != nil {
		return err
	}
	return pad(w, uint64(len(b)))
}

// pad writes the zeros that follow size bytes up to the default alignment of 32.
func pad(w io.Writer, size uint64) error {
	_, err := w.Write(make([]byte, -size&31))
	return err
}

func appendString(b []byte, s string) []byte {
	return append(binary.LittleEndian.AppendUint64(b, uint64(len(s))), s...)
}

func appendValue(b []byte, v any) ([]byte, error) {
	le := binary.LittleEndian
	switch v := v.(type) {
	case int64:
		return le.AppendUint32(le.AppendUint32(b, 4), uint32(v)), nil
	case float64:
		return le.AppendUint32(le.AppendUint32(b, float32Kind), math.Float32bits(float32(v))), nil
	case bool:
		return binary.Append(le.AppendUint32(b, boolKind), le, v)
	case []bool:
		return binary.Append(appendArrayHeader(b, boolKind, len(v)), le, v)
	case string:
		return appendString(le.AppendUint32(b, stringKind), v), nil
	case []string:
		b = appendArrayHeader(b, stringKind, len(v))
		for _, s := range v {
			b = appendString(b, s)
		}
		return b, nil
	case []int64:
		b = appendArrayHeader(b, 5, len(v))
		for _, n := range v {
			b = le.AppendUint32(b, uint32(int32(n)))
		}
		return b, nil
	case []float64:
		b = appendArrayHeader(b, float32Kind, len(v))
		for _, x := range v {
			b = le.AppendUint32(b, math.Float32bits(float32(x)))
		}
		return b, nil
	}
	return nil, fmt.Errorf("unsupported value type %T", v)
}

// appendArrayHeader appends the element type and length of an array.
func appendArrayHeader(b []byte, kind uint32, n int) []byte {
	b = binary.LittleEndian.AppendUint32(binary.LittleEndian.AppendUint32(b, arrayKind), kind)
	return binary.LittleEndian.AppendUint64(b, uint64(n))
}
