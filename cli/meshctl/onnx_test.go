package main

import (
	"bytes"
	"errors"
	"slices"

	"idlemesh/cli/internal/proctest"
	"idlemesh/gpu/model/onnx"
	"idlemesh/gpu/model/onnx/onnxtest"
)

// writeONNXFiles writes a model that adds up the rows of x, adds shift and copies the sum to many columns. It also
// writes broken variants of that model, and inputs.
func writeONNXFiles(dir string) (err error) {
	const columns = 8192 // The weights are large enough to bypass the module's memory.
	g := onnxtest.Graph{
		Inputs: []onnx.Info{
			{Name: "x", Type: onnx.Float32, Shape: []int{-1, 2}}, {Name: "a/shift", Type: onnx.Float32},
		},
		Outputs: onnxtest.Values(onnx.Float32, "out/y"),
		Weights: []onnx.Tensor{onnx.FromFloat32("w", []int{2, columns}, slices.Repeat([]float32{1}, 2*columns))},
		Code:    "p = MatMul x w; s = Slice p [0] [2] [1]; out/y = Add s a/shift", External: "data/weights.bin",
	}
	files := map[string][]byte{"m.onnx": g.Model(), "data/weights.bin": g.ExternalData(), "cut.onnx": g.Model()[:99],
		".private": g.ExternalData()}
	for name, location := range map[string]string{"lost": "lost.bin", "hidden": ".private", "data/linked": "link.bin"} {
		variant := g
		variant.External = location
		files[name+".onnx"] = variant.Model()
	}
	g.Code, g.External = "a = Foo x; out/y = Bar a", ""
	files["foreign.onnx"] = g.Model()
	g.Code = "e = Exp x; n = NonZero e; out/y = Cast n to=1"
	files["dynamic.onnx"] = g.Model()
	for name, t := range map[string]onnx.Tensor{
		"x.npy":      onnx.FromFloat32("", []int{2, 2}, []float32{1, 2, 3, 4}),
		"ten.npy":    onnx.FromFloat32("", nil, []float32{10}),
		"three.npy":  onnx.FromFloat32("", []int{3}, []float32{1, 2, 3}),
		"ints/a.npy": onnx.FromInt64("", nil, []int64{1}),
		"ints/b.npy": onnx.FromInt64("", nil, []int64{2}),
		"xs/a.npy":   onnx.FromFloat32("", []int{1, 2}, []float32{1, 1}),
		"xs/b.npy":   onnx.FromFloat32("", []int{1, 2}, []float32{2, 2}),
		"xs/c.npy":   onnx.FromFloat32("", []int{2, 2}, []float32{3, 3, 4, 4}),
	} {
		var b bytes.Buffer
		err = errors.Join(err, onnx.WriteNPY(&b, t))
		files[name] = b.Bytes()
	}
	return errors.Join(err, proctest.WriteFiles(dir, files))
}
