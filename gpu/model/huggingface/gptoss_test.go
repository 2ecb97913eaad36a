package huggingface_test

import (
	"bytes"
	"errors"
	"slices"
	"strings"
	"testing"

	"idlemesh/gpu/model/gguf"
	"idlemesh/gpu/model/modeltest"
)

func TestMXFP4ConvertsToTheWeightsThatTransformersUnpacks(t *testing.T) {
	read := func(name string) *gguf.File {
		b := modeltest.Converted(t, name)
		f, err := gguf.Read(bytes.NewReader(b), int64(len(b)))
		if err != nil {
			t.Fatal(err)
		}
		return f
	}
	packed, unpacked := read("gpt_oss-mxfp4"), read("gpt_oss-unpacked")
	for name, x := range unpacked.Tensors {
		got, errGot := packed.Floats(packed.Tensors[name])
		want, errWant := unpacked.Floats(x)
		isPacked := packed.Tensors[name].Type == gguf.MXFP4
		if err := errors.Join(errGot, errWant); err != nil || !slices.Equal(got, want) ||
			isPacked != strings.HasSuffix(name, "_exps.weight") {
			t.Errorf("%s, of type %v, differs: %v", name, packed.Tensors[name].Type, err)
		}
	}
	load(t, modeltest.Repository(t, "gpt_oss-mxfp4"))
}
