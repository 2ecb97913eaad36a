package gguf_test

import (
	"bytes"
	"crypto/sha256"
	"crypto/sha3"
	"fmt"
	"os"
	"slices"
	"testing"

	"idlemesh/gpu/model/gguf"
	"idlemesh/gpu/model/modeltest"
)

var codebookBytes = map[gguf.Type]int{gguf.IQ2XXS: 66, gguf.IQ2XS: 74, gguf.IQ2S: 82, gguf.IQ3XXS: 98, gguf.IQ3S: 110}

// codebookFile returns a file whose tensor "w" has the random blocks of testdata/codebooks.py, next to one in Q4_0.
func codebookFile(t *testing.T, typ gguf.Type) []byte {
	const blocks = 1024
	data := sha3.SumSHAKE128([]byte(typ.String()), blocks*codebookBytes[typ])
	for block := range slices.Chunk(data, codebookBytes[typ]) {
		block[1] = block[1]&0x8f | 0x10
	}
	var b bytes.Buffer
	if err := gguf.Write(&b, nil, []gguf.Part{
		{Name: "w", Type: typ, Shape: []uint64{256, blocks}, Data: data},
		{Name: "other", Type: gguf.Q4, Shape: []uint64{32, 1}, Data: data[:18]},
	}); err != nil {
		t.Fatal(err)
	}
	return b.Bytes()
}

func decodeW(t *testing.T, file []byte) (f *gguf.File, values []float32) {
	f, err := gguf.Read(bytes.NewReader(file), int64(len(file)))
	if err == nil {
		values, err = f.Floats(f.Tensors["w"])
	}
	if err != nil {
		t.Fatal(err)
	}
	return f, values
}

func TestCodebookTypesDecodeAsInTheGGUFPackage(t *testing.T) {
	recorded, err := os.ReadFile("testdata/codebooks.txt")
	if err != nil {
		t.Fatal(err)
	}
	for typ := range codebookBytes {
		_, values := decodeW(t, codebookFile(t, typ))
		if !bytes.Contains(recorded, fmt.Appendf(nil, "%v %x", typ, sha256.Sum256(modeltest.Pack(gguf.F32, values)))) {
			t.Errorf("%v decodes to other values", typ)
		}
	}
}

func TestConvertRewritesOnlyCodebookTypes(t *testing.T) {
	for typ := range codebookBytes {
		from, want := decodeW(t, codebookFile(t, typ))
		var b bytes.Buffer
		if err := from.Convert(&b, "", func(int64, int64) error { return nil }); err != nil {
			t.Fatal(err)
		}
		to, got := decodeW(t, b.Bytes())
		if !from.NeedsConversion() || to.NeedsConversion() || to.Tensors["other"].Type != gguf.Q4 {
			t.Errorf("%v: the converted file has %v", typ, to.Tensors)
		}
		for i := 0; i < len(want); i += 32 {
			largest := modeltest.MaxDifference(want[i:i+32], make([]float32, 32))
			if d := modeltest.MaxDifference(got[i:i+32], want[i:i+32]); !(d <= largest/200) {
				t.Fatalf("%v: weights of up to %v have changed by %v", typ, largest, d)
			}
		}
	}
}
