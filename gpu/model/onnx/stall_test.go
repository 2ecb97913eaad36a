package onnx_test

import (
	"math"
	"slices"
	"testing"

	"idlemesh/gpu/model/onnx"
	"idlemesh/gpu/model/onnx/onnxtest"
)

func TestSineOfSmallProductsNeedsNoDownload(t *testing.T) {
	s, d := open(t, floatGraph(`angles = aten.mm x frequencies args=self|mat2
		both = aten.cat angles angles args=tensors|tensors dim=1; y = aten.sin both args=self`,
		onnx.FromFloat32("frequencies", []int{1, 2}, []float32{1, 0.5})))
	for _, step := range []struct {
		position float32
		reads    int
	}{{100, 1}, {3e9, 4}, {7, 1}} {
		d.reads = 0
		y := floats(t, run(t, s, onnx.FromFloat32("x", []int{1, 1}, []float32{step.position}))[0])
		if want := math.Sin(float64(step.position)); !(math.Abs(float64(y[2])-want) < 1e-6) || d.reads != step.reads {
			t.Errorf("sin %v = %v with %d reads, want %v with %d", step.position, y[2], d.reads, want, step.reads)
		}
	}
}

func TestRotaryAnglesAreComputedOnTheDevice(t *testing.T) {
	const n, pairs = 128, 32
	frequencies := random("frequencies", pairs)
	s, d := open(t, onnxtest.Graph{Inputs: onnxtest.Values(onnx.Int64, "x"), Outputs: onnxtest.Values(onnx.Float32, "y"),
		Code: `column = aten.view x args=self shape=[128,1]; angles = aten.mul column frequencies args=self|other
			both = aten.cat angles angles args=tensors|tensors dim=1; y = aten.cos both args=self`,
		Weights: []onnx.Tensor{frequencies}})
	y := floats(t, run(t, s, onnx.FromInt64("x", []int{n}, slices.Repeat([]int64{3}, n)))[0])
	want := math.Cos(float64(3 * floats(t, frequencies)[0]))
	if !(math.Abs(float64(y[0])-want) < 1e-6) || d.reads != 1 || len(d.commands) == 0 {
		t.Errorf("%v with %d reads and %d commands, want %v with one read", y[0], d.reads, len(d.commands), want)
	}
}

func TestMaskOfLargeIntegersIsExactOnTheDevice(t *testing.T) {
	const n = 256
	s, d := open(t, onnxtest.Graph{Inputs: onnxtest.Values(onnx.Int64, "x"), Outputs: onnxtest.Values(onnx.Bool, "y"),
		Code: "column = aten.view x args=self shape=[256,1]; y = aten.le x column args=self|other to=9"})
	positions := make([]int64, n)
	for i := range positions {
		positions[i] = 1<<60 + int64(i/2)
	}
	for i, got := range run(t, s, onnx.FromInt64("x", []int{n}, positions))[0].Data {
		if want := positions[i%n] <= positions[i/n]; (got != 0) != want {
			t.Fatalf("element %d is %d", i, got)
		}
	}
	if len(d.commands) != 1 {
		t.Errorf("the mask took %d commands, want one", len(d.commands))
	}
}
