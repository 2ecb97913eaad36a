package job_test

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"reflect"
	"slices"
	"strings"
	"testing"

	"idlemesh/gpu/model/onnx"
	"idlemesh/gpu/model/onnx/job"
	"idlemesh/gpu/model/onnx/onnxtest"
)

// encode concatenates values in little-endian order.
func encode(values ...any) (b []byte) {
	for _, v := range values {
		b, _ = binary.Append(b, binary.LittleEndian, v)
	}
	return b
}

func tableOf(records ...[]byte) []byte {
	table := encode([]byte("IMSAMPL1"), uint64(len(records)))
	offset := len(table) + 8*(len(records)+1)
	for _, record := range records {
		table = append(table, encode(uint64(offset))...)
		offset += len(record)
	}
	return slices.Concat(table, encode(uint64(offset)), slices.Concat(records...))
}

func header(input uint16, t onnx.DataType, hasRows bool, shape ...uint32) []byte {
	return encode(input, uint8(t), uint8(len(shape)), hasRows, shape)
}

func extent(offset uint64, length uint32) []byte { return encode(offset, length) }

var rows = encode([]int64{7, 8, 9, 5, 0})

func open(samples []byte, others ...string) (*job.Job, error) {
	g := onnxtest.Graph{
		Inputs:  slices.Concat(onnxtest.Values(onnx.Int64, "ids"), onnxtest.Values(onnx.Float32, "x")),
		Outputs: onnxtest.Values(onnx.Float32, "y"), Code: "y = Identity x",
	}
	files := map[string][]byte{job.ModelFile: g.Model(), job.TableFile: samples, job.RowsFile: rows}
	return job.Open(append(slices.Collect(maps.Keys(files)), others...), func(path string) (onnx.File, func(), error) {
		data, ok := files[path]
		if !ok {
			return onnx.File{}, nil, fs.ErrNotExist
		}
		return onnx.File{SectionReader: io.NewSectionReader(bytes.NewReader(data), 0, int64(len(data)))}, func() {}, nil
	})
}

func validTable() []byte {
	padded := slices.Concat(header(0, onnx.Int64, true, 3, 4), extent(24, 16), extent(0, 32), extent(24, 16))
	halves := slices.Concat(header(1, onnx.BFloat16, false, 2), encode([]uint16{0x3f80, 0xc000}))
	return tableOf(slices.Concat(halves, padded), halves)
}

func TestTableSharesAndPadsRows(t *testing.T) {
	j, err := open(validTable())
	if err != nil || j.Count() != 2 || j.Name(1) != "000001.npy" {
		t.Fatalf("got %v, %v", j, err)
	}
	x := onnx.FromFloat32("x", []int{2}, []float32{1, -2})
	for i, want := range [][]onnx.Tensor{
		{onnx.FromInt64("ids", []int{3, 4}, []int64{5, 0, 0, 0, 7, 8, 9, 5, 5, 0, 0, 0}), x},
		{{Name: "ids", Type: onnx.Int64, Shape: []int{0}}, x},
	} {
		got, err := j.ReadAt(i)
		if err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("sample %d: got %v, %v, want %v", i, got, err, want)
		}
	}
}

func TestInvalidTablesAreRefused(t *testing.T) {
	scalar := slices.Concat(header(1, onnx.Float32, false), encode(float32(1)))
	for want, table := range map[string][]byte{
		"not a sample table":   bytes.Repeat([]byte("x"), 40),
		"cannot hold 1":        tableOf(scalar)[:24],
		"truncated or invalid": tableOf(scalar)[:35],
		"record is truncated":  tableOf(scalar[:len(scalar)-1]),
		"unknown or repeated":  tableOf(slices.Concat(scalar, scalar)),
		"exceeds 512 MiB":      tableOf(slices.Concat(header(0, onnx.Int64, true, 1, 1<<30), extent(0, 8))),
		"8 bytes at 40":        tableOf(slices.Concat(header(0, onnx.Int64, true, 1, 2), extent(40, 8))),
		"24 bytes at 0":        tableOf(slices.Concat(header(0, onnx.Int64, true, 1, 2), extent(0, 24))),
	} {
		j, err := open(table)
		if err == nil {
			_, err = j.ReadAt(0)
		}
		if !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
	if _, err := open(validTable(), "x"); !strings.Contains(fmt.Sprint(err), `input "x"`) {
		t.Errorf("an input beside a table: %v", err)
	}
}

func FuzzTable(f *testing.F) {
	f.Add(validTable())
	f.Fuzz(func(t *testing.T, table []byte) {
		j, err := open(table)
		for i := 0; err == nil && i < j.Count(); i++ {
			var tensors []onnx.Tensor
			tensors, err = j.StatAt(i)
			isLarge := func(x onnx.Tensor) bool { return elements(x) > 1<<16 }
			if err != nil || slices.ContainsFunc(tensors, isLarge) {
				return
			}
			tensors, err = j.ReadAt(i)
			for _, x := range tensors {
				if len(x.Data) != elements(x)*x.Type.Size() {
					t.Fatalf("%v%v has %d bytes", x.Type, x.Shape, len(x.Data))
				}
			}
		}
	})
}

func elements(x onnx.Tensor) int {
	count := 1
	for _, size := range x.Shape {
		count *= size
	}
	return count
}
