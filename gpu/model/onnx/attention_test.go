package onnx_test

import (
	"slices"
	"strings"
	"testing"

	"idlemesh/gpu/kernel"
	"idlemesh/gpu/model/onnx"
	"idlemesh/gpu/model/onnx/onnxtest"
)

// The tests in cli/python compare attention with PyTorch.

// TestAttentionHasTheSameBitsOnEveryTarget has tiles that a CPU divides by heads, but a GPU does not.
func TestAttentionHasTheSameBitsOnEveryTarget(t *testing.T) {
	const settings = " scale=0.5 dropout=0.25 causal=0"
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

// Version 6 of the kernel table lacks sdpa, rotary and rmsnorm_back_data, so it computes the same with other kernels.
func TestVersions6And7AgreeOnALayersGradients(t *testing.T) {
	const settings = " scale=0.5 causal=1 dropout=0.0"
	g := onnxtest.Graph{
		Inputs:  onnxtest.Values(onnx.Float32, "x", "k", "v", "mask", "w", "tables"),
		Outputs: onnxtest.Values(onnx.Float32, "y", "dx", "dk", "dv"),
		Code: `n = idlemesh.RMSNorm x w args=input|weight eps=0.01; q = idlemesh.Rotary n tables args=input|tables
			y = idlemesh.Attention q k v mask args=query|key|value|mask` + settings + `
			dq,dk,dv = idlemesh.AttentionBackward y q k v mask args=gradient|query|key|value|mask` + settings + `
			dx = idlemesh.RMSNormBackward dq x w args=gradient|input|weight eps=0.01`,
	}
	tables := [][]int{{2, 1, 1, 140, 6}, {2, 2, 1, 140, 6}, {2, 1, 4, 1, 6}}
	for round, mask := range [][]int{{2, 1, 1, 150}, {4, 140, 150}, {140, 1}} {
		inputs := []onnx.Tensor{random("x", 2, 4, 140, 6), random("k", 2, 2, 150, 6), random("v", 2, 2, 150, 6),
			random("mask", mask...), random("w", 6), random("tables", tables[round]...)}
		results := func(v kernel.Version) []onnx.Tensor {
			d := newDevice(t)
			s, err := load(t, g).NewSessionFor(onnx.Target{Kernels: v}, d)
			if err != nil {
				t.Fatal(err)
			}
			out := run(t, s, inputs...)
			for _, name := range []string{"sdpa_back", "rotary", "rmsnorm_back_data"} {
				if strings.Contains(d.kernels(), name) != (v == 7) {
					t.Errorf("version %d runs %s", v, d.kernels())
				}
			}
			return out
		}
		want := results(6)
		for i, got := range results(7) {
			if e := relativeError(t, got, want[i]); !(e < 1e-6) {
				t.Errorf("mask %v: %s has the relative error %g", mask, got.Name, e)
			}
		}
	}
	if all := load(t, g).Targets(0, 0); !slices.Contains(all, onnx.Target{Kernels: 6, Backend: "cuda"}) {
		t.Errorf("the memory of version 6 would not be estimated: %v", all)
	}
}
