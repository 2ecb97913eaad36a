package onnx_test

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"reflect"
	"runtime"
	"strings"
	"testing"

	"idlemesh/gpu/model/onnx"
)

// npyFile lays out a file as numpy.save does.
func npyFile(descr, order, shape string, data ...byte) []byte {
	text := fmt.Sprintf("{'descr': %s, 'fortran_order': %s, 'shape': %s, }", descr, order, shape)
	header := binary.LittleEndian.AppendUint16([]byte("\x93NUMPY\x01\x00"), 118)
	return append(fmt.Appendf(header, "%-117s\n", text), data...)
}

func TestNPYRoundTrip(t *testing.T) {
	for _, c := range []struct {
		descr, shape string
		tensor       onnx.Tensor
	}{
		{"'<f4'", "()", onnx.FromFloat32("", []int{}, []float32{1.5})},
		{"'<i8'", "(2,)", onnx.FromInt64("", []int{2}, []int64{-1, 2})},
		{"'|b1'", "(1, 2)", onnx.Tensor{Type: onnx.Bool, Shape: []int{1, 2}, Data: []byte{0, 1}}},
		{"'<f2'", "(3, 0)", onnx.Tensor{Type: onnx.Float16, Shape: []int{3, 0}, Data: []byte{}}},
	} {
		var written bytes.Buffer
		file := npyFile(c.descr, "False", c.shape, c.tensor.Data...)
		if err := onnx.WriteNPY(&written, c.tensor); err != nil || !bytes.Equal(written.Bytes(), file) {
			t.Errorf("WriteNPY = %q, %v, want %q", written.Bytes(), err, file)
		}
		if have, err := onnx.ReadNPY(fileOf(file).SectionReader); err != nil || !reflect.DeepEqual(have, c.tensor) {
			t.Errorf("ReadNPY = %v, %v, want %v", have, err, c.tensor)
		}
	}
}

func TestNPYInFortranOrder(t *testing.T) {
	have, err := onnx.ReadNPY(fileOf(npyFile("'|u1'", "True", "(2, 3)", 1, 4, 2, 5, 3, 6)).SectionReader)
	if err != nil || !bytes.Equal(have.Data, []byte{1, 2, 3, 4, 5, 6}) {
		t.Errorf("ReadNPY = %v, %v", have, err)
	}
}

func TestInvalidNPY(t *testing.T) {
	for want, file := range map[string][]byte{
		"not a .npy file":                       []byte("PK\x03\x04, as numpy.savez writes"),
		"header is truncated":                   npyFile("'<f4'", "False", "()")[:60],
		"needs 8 bytes, but the file has 3":     npyFile("'<f4'", "False", "(2,)", 1, 2, 3),
		`dtype ">f4"`:                           npyFile("'>f4'", "False", "()", 1, 2, 3, 4),
		`dtype "|O"`:                            npyFile("'|O'", "False", "()"),
		"does not describe a plain array":       npyFile("[('a', '<f4')]", "False", "()"),
		"more than 2^31-1 elements":             npyFile("'<f4'", "False", "(4294967296, 4294967296)"),
		`invalid dimension "999999999999999999`: npyFile("'<f4'", "False", "(99999999999999999999,)"),
	} {
		if _, err := onnx.ReadNPY(fileOf(file).SectionReader); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("ReadNPY = %v, want %q", err, want)
		}
	}
}

func FuzzNPY(f *testing.F) {
	f.Add(npyFile("'<i2'", "True", "(2, 1)", 1, 2, 3, 4))
	f.Fuzz(func(t *testing.T, file []byte) {
		first, err := onnx.ReadNPY(fileOf(file).SectionReader)
		if crash := runtime.Error(nil); errors.As(err, &crash) {
			t.Fatal(err)
		} else if err != nil {
			return
		}
		var written bytes.Buffer
		if err := onnx.WriteNPY(&written, first); err != nil {
			t.Fatal(err)
		}
		if second, err := onnx.ReadNPY(fileOf(written.Bytes()).SectionReader); !reflect.DeepEqual(first, second) {
			t.Fatalf("%v became %v, %v", first, second, err)
		}
	})
}
