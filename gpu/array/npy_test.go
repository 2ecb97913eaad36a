package array_test

import (
	"encoding/binary"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"idlemesh/gpu/array"
)

func writeFile(t testing.TB, path string, data []byte) {
	t.Helper()
	if err := os.WriteFile(path, data, 0o600); err != nil {
		t.Fatal(err)
	}
}

// npyFile lays out a file as numpy.save does.
func npyFile(dtype, order, shape string, elements any) []byte {
	text := fmt.Sprintf("{'descr': '%s', 'fortran_order': %s, 'shape': %s, }", dtype, order, shape)
	return must(binary.Append(fmt.Appendf(nil, "\x93NUMPY\x01\x00\x76\x00%-117s\n", text), binary.LittleEndian, elements))
}

func load(t *testing.T, file []byte) *array.Array {
	path := filepath.Join(t.TempDir(), "x.npy")
	writeFile(t, path, file)
	a, _ := array.Load(path)
	return a
}

func TestLoad(t *testing.T) {
	for want, file := range map[string][]byte{
		"[0.1 -2]":           npyFile("<f8", "False", "(2,)", []float64{0.1, -2}),
		"[1.5]":              npyFile("<f2", "False", "(1,)", []uint16{0x3e00}),
		"[(1+2i)]":           npyFile("<c16", "False", "(1,)", []float64{1, 2}),
		"[[1 3]\n [2 255]]":  npyFile("|u1", "True", "(2, 2)", []byte{1, 2, 3, 255}),
		"[258 -2]":           npyFile(">i2", "False", "(2,)", []byte{1, 2, 255, 254}),
		"[2147483647 -1]":    npyFile("<i8", "False", "(2,)", []int64{1<<31 - 1, -1}),
		"[true false]":       npyFile("|b1", "False", "(2,)", []bool{true, false}),
		"9551615":            npyFile("<u8", "False", "()", []int64{-1}),
		"but the file has 4": npyFile("<f4", "False", "(2,)", []float32{1}),
		`x.npy: dtype "<U3"`: npyFile("<U3", "False", "()", []int32{1, 2, 3}),
		"[[1.5 2]\n [3 4]]":  []byte("1.5,2.0\n3.0,4.0\n"),
	} {
		if have := load(t, file).String(); !strings.Contains(have, want) {
			t.Errorf("the file gives %s, want %s", have, want)
		}
	}
}

func FuzzLoad(f *testing.F) {
	f.Add(npyFile("<i8", "True", "(2, 1)", []int64{1 << 30, -1}))
	f.Add(npyFile(">c8", "False", "()", []float32{1, 2}))
	f.Add(npyFile("|b1", "False", "(0, 3)", []bool{}))
	f.Fuzz(func(t *testing.T, file []byte) {
		first, path := load(t, file), filepath.Join(t.TempDir(), "saved.npy")
		if err := first.Save(path); err != nil {
			if _, statErr := os.Stat(path); first.Err() == nil || statErr == nil {
				t.Fatalf("only a failed array may fail to save, and it leaves no file: %v", err)
			}
			return
		}
		if second, _ := array.Load(path); second.String() != first.String() {
			t.Errorf("%v became %v", first, second)
		}
	})
}
