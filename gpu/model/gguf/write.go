package gguf

import (
	"encoding/binary"
	"fmt"
	"io"
	"maps"
	"math"
	"slices"
)

// A Part is a tensor to be written. Data must be as long as Shape and Type say.
type Part struct {
	Name  string
	Type  Type
	Shape []uint64 // the length of a row first
	Data  []byte
}

// Write writes a file. Values are of the types that File has them in; integers are written in
// 32 bits and numbers in binary32, as readers expect. Equal arguments give equal bytes.
func Write(w io.Writer, values map[string]any, parts []Part) error {
	le := binary.LittleEndian
	b := le.AppendUint32([]byte(magic), 3)
	b = le.AppendUint64(b, uint64(len(parts)))
	b = le.AppendUint64(b, uint64(len(values)))
	var err error
	for _, name := range slices.Sorted(maps.Keys(values)) {
		if b, err = appendValue(appendText(b, name), values[name]); err != nil {
			return fmt.Errorf("model: %s: %w", name, err)
		}
	}
	off := uint64(0)
	for _, p := range parts {
		b = le.AppendUint32(appendText(b, p.Name), uint32(len(p.Shape)))
		for _, d := range p.Shape {
			b = le.AppendUint64(b, d)
		}
		b = le.AppendUint64(le.AppendUint32(b, uint32(p.Type)), off)
		off += uint64(len(p.Data)+31) &^ 31
	}
	for _, p := range append([]Part{{Data: b}}, parts...) {
		if _, err := w.Write(p.Data); err != nil {
			return err
		}
		if _, err := w.Write(make([]byte, -len(p.Data)&31)); err != nil {
			return err
		}
	}
	return nil
}

func appendText(b []byte, s string) []byte {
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
		b = le.AppendUint32(b, boolKind)
		if v {
			return append(b, 1), nil
		}
		return append(b, 0), nil
	case string:
		return appendText(le.AppendUint32(b, textKind), v), nil
	case []string:
		b = begin(b, textKind, len(v))
		for _, s := range v {
			b = appendText(b, s)
		}
		return b, nil
	case []int64:
		b = begin(b, 5, len(v))
		for _, n := range v {
			b = le.AppendUint32(b, uint32(int32(n)))
		}
		return b, nil
	case []float64:
		b = begin(b, float32Kind, len(v))
		for _, x := range v {
			b = le.AppendUint32(b, math.Float32bits(float32(x)))
		}
		return b, nil
	}
	return nil, fmt.Errorf("a value of type %T", v)
}

// begin announces a list.
func begin(b []byte, kind uint32, n int) []byte {
	b = binary.LittleEndian.AppendUint32(binary.LittleEndian.AppendUint32(b, listKind), kind)
	return binary.LittleEndian.AppendUint64(b, uint64(n))
}
