//go:build linux && cgo && slow

package cuda_test

import (
	"bytes"
	"os"
	"testing"

	"idlemesh/gpu"
	"idlemesh/gpu/cpu"
	"idlemesh/gpu/kernel"
	"idlemesh/gpu/model/gguf"
	"idlemesh/gpu/model/modeltest"
	"idlemesh/gpu/model/train/transformer"
	"idlemesh/gpu/model/train/weights"
)

// trainedAdapter returns the adapter file that two steps of LoRA give. The batch has a padded bucket, another bucket
// and a prompt.
func trainedAdapter(t *testing.T, b gpu.Backend, file []byte) []byte {
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	session := gpu.New(b, 0).Session(0, kernel.Reference{})
	defer session.Close()
	f, err := gguf.Read(bytes.NewReader(file), int64(len(file)))
	check(err)
	base := transformer.Base{
		Device: modeltest.Device{Session: session, Input: file}, File: f, Kernels: kernel.LatestVersion,
	}
	n, err := transformer.Adapt(base, 9, 3, transformer.LoRAConfig{Rank: 2, Alpha: 4, Seed: 1})
	check(err)
	tokens, next := []int32{1, 2, 3, 4, 5, 6, 7, 8, 9}, []int32{-1, 3, 4, 5, 6, 7, 8, 9, 10}
	batch := []transformer.Sequence{
		{Tokens: tokens, Next: next}, {Tokens: tokens[1:], Next: next[1:]}, {Tokens: tokens[7:], Next: next[7:]},
	}
	for range 2 {
		loss, err := n.Learn(batch, weights.AdamW{Rate: 0.01, Decay: 0.01, Clip: 1})
		check(err)
		if !(loss > 0) {
			t.Fatalf("the loss is %v", loss)
		}
	}
	adapter, err := n.Adapter()
	check(err)
	var out bytes.Buffer
	check(adapter.Write(&out))
	return out.Bytes()
}

// Slow: it interprets every instruction of four training steps.
func TestTrainingOnShippedPTX(t *testing.T) {
	m := modeltest.Model{
		Family: "qwen3", Dim: 64, Hidden: 96, Layers: 2, Heads: 4, KVHeads: 2, Head: 16, Vocab: 400, Type: gguf.Q8,
	}
	var file bytes.Buffer
	if err := m.Write(&file); err != nil {
		t.Fatal(err)
	}
	in, want := newInterpreter(t), trainedAdapter(t, cpu.New(0), file.Bytes())
	for _, fast := range []bool{false, true} {
		b := in.open(t)
		b.UseFastKernels(fast)
		if !bytes.Equal(trainedAdapter(t, b, file.Bytes()), want) {
			t.Errorf("with fast kernels %v, the adapter differs from the CPU's", fast)
		}
	}
	if log, err := os.ReadFile(in.log); err != nil || !bytes.Contains(log, []byte("ran gemm_gguf_back")) {
		t.Errorf("the backward matmul has not run: %v", err)
	}
}

// Slow: it interprets every instruction of two training steps of four models.
func TestTrainingOnShippedPTXForOtherFamilies(t *testing.T) {
	in := newInterpreter(t)
	for _, family := range []string{"gemma2", "gemma4", "olmo3", "phi3"} {
		file, b := modeltest.Converted(t, family), in.open(t)
		b.UseFastKernels(true)
		if !bytes.Equal(trainedAdapter(t, b, file), trainedAdapter(t, cpu.New(0), file)) {
			t.Errorf("%s: the adapter differs from the CPU's", family)
		}
	}
}
