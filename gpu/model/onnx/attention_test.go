package onnx_test

import (
	"slices"
	"testing"

	"idlemesh/gpu/model/onnx"
	"idlemesh/gpu/model/onnx/onnxtest"
)

// The tests in cli/python compare attention with PyTorch.

// TestAttentionHasTheSameBitsOnEveryTarget has tiles that a CPU divides by heads, but a GPU does not.
func TestAttentionHasTheSameBitsOnEveryTarget(t *testing.T) {
	const settings = " scale=0.5 dropout=0.25"
	g := onnxtest.Graph{
		Inputs:  slices.Concat(onnxtest.Values(onnx.Float32, "q", "k", "v", "mask"), onnxtest.Values(onnx.Int64, "seed")),
		Outputs: onnxtest.Values(onnx.Float32, "y", "dq", "dk", "dv"),
		Code: `state = idlemesh.GeneratorState seed args=seed stream=3
			y = idlemesh.Attention q k v mask state args=query|key|value|mask|noise` + settings + `
			dq,dk,dv = idlemesh.AttentionBackward y q k v mask state args=gradient|query|key|value|mask|noise` + settings,
	}
	inputs := []onnx.Tensor{random("q", 2, 9, 263, 2), random("k", 2, 3, 701, 2), random("v", 2, 3, 701, 2),
		random("mask", 2, 1, 1, 701), onnx.FromInt64("seed", []int{2}, []int64{1, 2})}
	onCPU, cpu := open(t, g)
	gpu := newDevice(t)
	onGPU, err := load(t, g).NewSessionFor(onnx.Target{Backend: "cuda"}, gpu)
	if err != nil {
		t.Fatal(err)
	}
	want := run(t, onCPU, inputs...)
	for i, got := range run(t, onGPU, inputs...) {
		if !slices.Equal(got.Data, want[i].Data) {
			t.Errorf("%s differs", got.Name)
		}
	}
	if len(gpu.commands) >= len(cpu.commands) {
		t.Errorf("a GPU gets %d commands, and a CPU %d", len(gpu.commands), len(cpu.commands))
	}
}
