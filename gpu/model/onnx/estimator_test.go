package onnx_test

import (
	"testing"

	"idlemesh/gpu/model/onnx"
)

func TestEstimatorFollowsASessionThroughShapes(t *testing.T) {
	g := floatGraph("w = idlemesh.Variable 1.0; sum = Add w x; y = idlemesh.Assign sum w w")
	s, d := open(t, g)
	e, err := load(t, g).NewEstimator(onnx.Target{})
	if err != nil {
		t.Fatal(err)
	}
	var x onnx.Tensor
	for _, n := range []int{2 << 20, 3 << 20, 2 << 20} {
		x = vector(make([]float32, n)...)
		run(t, s, x)
		if err := e.Run(x); err != nil {
			t.Fatal(err)
		}
	}
	alone, _ := load(t, g).Estimate(x)
	const rounding = 1 << 10 // An estimate rounds each buffer up, as a quota does.
	got := e.Total()
	if !got.Fixed || got.State != 4 || got.Memory-uint64(d.used) > rounding || got.Memory <= alone.Memory {
		t.Errorf("got %+v; the session uses %d bytes, and one run %d", got, d.used, alone.Memory)
	}
}
