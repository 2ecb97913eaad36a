package llm_test

import (
	"bytes"
	"io"
	"slices"
	"testing"

	"idlemesh/gpu/kernel"
	"idlemesh/gpu/model/gguf"
	"idlemesh/gpu/model/llm"
	"idlemesh/gpu/model/modeltest"
)

func opener(file []byte) llm.Opener {
	return func(string) (*io.SectionReader, error) {
		return io.NewSectionReader(bytes.NewReader(file), 0, int64(len(file))), nil
	}
}

// A model must give the same answers before and after its mesh has reached the level at which MXFP4 keeps its type.
func TestMXFP4GivesTheBitsOfItsExpansion(t *testing.T) {
	spec := modeltest.Small("gpt-oss", gguf.MXFP4)
	spec.Experts = 4
	var packed, expanded bytes.Buffer
	if err := spec.Write(&packed); err != nil {
		t.Fatal(err)
	}
	f, err := gguf.Read(bytes.NewReader(packed.Bytes()), int64(packed.Len()))
	if err != nil || f.NeedsConversion() {
		t.Fatalf("the file needs a conversion, or %v", err)
	}
	f.ExpandMXFP4 = true
	if err := f.Convert(&expanded, "", func(int64, int64) error { return nil }); err != nil {
		t.Fatal(err)
	}
	var logits [2][]float32
	for i, file := range [][]byte{packed.Bytes(), expanded.Bytes()} {
		m, err := llm.Open(modeltest.NewDevice(t, file), "model", opener(file), 64)
		if err != nil {
			t.Fatal(err)
		}
		if err := m.UseKernels(6); (err != nil) != (i == 0) {
			t.Errorf("file %d with version 6: %v", i, err)
		}
		if err := m.UseKernels(kernel.LatestVersion); err != nil {
			t.Fatal(err)
		}
		for _, tokens := range [][]int32{slices.Repeat([]int32{5, 9, 300}, 13), {7}, {8}} {
			if _, err := m.Next(tokens, llm.SamplingParams{}); err != nil {
				t.Fatal(err)
			}
			row, err := m.Logits()
			if err != nil {
				t.Fatal(err)
			}
			logits[i] = append(logits[i], row...)
		}
	}
	if !slices.Equal(logits[0], logits[1]) || slices.Max(logits[0]) == slices.Min(logits[0]) {
		t.Errorf("the logits start with %v, and with %v after the expansion", logits[0][:4], logits[1][:4])
	}
}
