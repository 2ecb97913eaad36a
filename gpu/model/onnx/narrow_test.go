package onnx_test

import (
	"slices"
	"testing"

	"idlemesh/gpu/internal/runner/array"
	"idlemesh/gpu/model/onnx"
	"idlemesh/gpu/model/onnx/onnxtest"
)

// rounded returns a tensor in a 16-bit type, and the float32 tensor with the same elements.
func rounded(x onnx.Tensor, t onnx.DataType) (half, wide onnx.Tensor) {
	a := array.Decode(onnx.Float32, x.Shape, x.Data).Cast(t)
	half = onnx.Tensor{Name: x.Name, Type: t, Shape: x.Shape, Data: a.Bytes()}
	return half, onnx.FromFloat32(x.Name, x.Shape, a.F)
}

func TestHalfWeightsGiveTheBitsOfFloat32(t *testing.T) {
	const rows, width = 1027, 96
	const code = `embedded = aten.embedding w ids args=weight|indices; wide = aten._to_copy w args=self
		transposed = aten.t wide args=self; head = aten.mm embedded transposed args=self|mat2
		scaled = aten.mul embedded small args=self|other; back = aten.mm head w args=self|mat2
		part = aten.slice w args=self shape=[3,96] start=1001; sliced = aten.add part embedded args=self|other
		columns = aten.embedding transposed ids args=weight|indices; sine = aten.sin w args=self`
	ids := onnx.FromInt64("ids", []int{3}, []int64{5, 0, 95})
	for _, typ := range []onnx.DataType{onnx.Float16, onnx.BFloat16} {
		w, wideW := rounded(random("w", rows, width), typ)
		small, wideSmall := rounded(random("small", width), typ)
		g := onnxtest.Graph{Inputs: onnxtest.Values(onnx.Int64, "ids"), Code: code, Weights: []onnx.Tensor{w, small},
			Outputs: onnxtest.Values(onnx.Float32, "head", "scaled", "back", "sliced", "columns", "sine")}
		s, _ := open(t, g)
		g.Weights = []onnx.Tensor{wideW, wideSmall}
		reference, _ := open(t, g)
		want := run(t, reference, ids)
		for range 2 { // The second run is a replay.
			for i, got := range run(t, s, ids) {
				if !slices.Equal(got.Data, want[i].Data) {
					t.Errorf("%s differs with %v weights", got.Name, typ)
				}
			}
		}
	}
}

func TestHalfWeightsTakeHalfTheMemory(t *testing.T) {
	const n = 1024
	g := floatGraph(`h = aten.mm x a args=self|mat2; i = aten.mm h b args=self|mat2; j = aten.mm i c args=self|mat2
		k = aten.mm j d args=self|mat2; l = aten.mm k e args=self|mat2; y = aten.mm l f args=self|mat2`)
	for _, name := range []string{"a", "b", "c", "d", "e", "f"} {
		g.Weights = append(g.Weights,
			onnx.Tensor{Name: name, Type: onnx.BFloat16, Shape: []int{n, n}, Data: make([]byte, 2*n*n)})
	}
	const weights, scratch = 6 * 2 * n * n, 2*4*n*n + 1<<16
	if e, err := load(t, g).Estimate(random("x", 2, n)); err != nil || e.Memory > weights+scratch {
		t.Errorf("%d bytes for %d of weights: %v", e.Memory, weights, err)
	}
}
