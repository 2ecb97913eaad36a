//go:build slow && linux

package opencl_test

import (
	"bytes"
	"errors"
	"testing"

	"idlemesh/gpu/device"
	"idlemesh/gpu/device/cpu"
	"idlemesh/gpu/device/opencl"
	"idlemesh/gpu/internal/tasktest"
	"idlemesh/gpu/model/gguf"
	"idlemesh/gpu/model/modeltest"
)

// The sequences span several chunks of linear attention.
//
// Slow: PoCL compiles the kernels.
func TestExpertsAndLinearAttentionTrainToTheCPUsBits(t *testing.T) {
	quantized := modeltest.Model{
		Family: "qwen3moe", Dim: 64, Hidden: 32, Layers: 2, Heads: 2, KVHeads: 1, Head: 16, Vocab: 300, Experts: 5,
		Type: gguf.Q4,
	}
	var file bytes.Buffer
	if err := quantized.Write(&file); err != nil {
		t.Fatal(err)
	}
	files := map[string][]byte{"quantized experts": file.Bytes()}
	for _, family := range []string{"qwen3_5_text", "qwen3_moe", "gpt_oss"} {
		files[family] = modeltest.Converted(t, family)
	}
	const length, steps = 40, 10
	backend := opencl.OpenThrough(t)
	for name, file := range files {
		want, errCPU := tasktest.Finetune(device.New(cpu.New(0), 0), file, length, steps)
		// Each model gets its own device, because the test's inputs are cached by their offsets alone.
		got, err := tasktest.Finetune(device.New(backend, 0), file, length, steps)
		if err := errors.Join(errCPU, err); err != nil || !bytes.Equal(got, want) {
			t.Errorf("%s: the adapter differs from the CPU's: %v", name, err)
		}
	}
}
