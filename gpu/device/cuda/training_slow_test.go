//go:build linux && cgo && slow

package cuda_test

import (
	"bytes"
	"os"
	"testing"

	"idlemesh/gpu/device"
	"idlemesh/gpu/device/cpu"
	"idlemesh/gpu/internal/tasktest"
	"idlemesh/gpu/model/gguf"
	"idlemesh/gpu/model/modeltest"
)

// trainedAdapter returns the adapter file that two steps of LoRA give.
func trainedAdapter(t *testing.T, b device.Backend, file []byte) []byte {
	t.Helper()
	adapter, err := tasktest.Finetune(device.New(b, 0), file, 9, 2)
	if err != nil {
		t.Fatal(err)
	}
	return adapter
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

// Slow: it interprets every instruction of two training steps of six models.
func TestTrainingOnShippedPTXForOtherFamilies(t *testing.T) {
	in := newInterpreter(t)
	for _, family := range []string{"gemma2", "gemma4", "olmo3", "phi3", "gpt_oss", "qwen3_5_moe_text"} {
		file, b := modeltest.Converted(t, family), in.open(t)
		b.UseFastKernels(true)
		if !bytes.Equal(trainedAdapter(t, b, file), trainedAdapter(t, cpu.New(0), file)) {
			t.Errorf("%s: the adapter differs from the CPU's", family)
		}
	}
}
