package onnx_test

import (
	"bytes"
	"math"
	"slices"
	"strings"
	"testing"

	"idlemesh/gpu/kernel"
	"idlemesh/gpu/model/onnx"
	"idlemesh/gpu/model/onnx/onnxtest"
)

func inInt8(backend string) onnx.Target {
	return onnx.Target{Backend: backend, Kernels: kernel.LatestVersion, Precision: kernel.Int8Precision}
}

func relativeError(t *testing.T, got, want onnx.Tensor) float64 {
	var wrong, all float64
	have := floats(t, got)
	for i, x := range floats(t, want) {
		wrong, all = wrong+math.Pow(float64(have[i]-x), 2), all+math.Pow(float64(x), 2)
	}
	return math.Sqrt(wrong / all)
}

func TestInt8AppliesToLargeLinearLayers(t *testing.T) {
	const conv = " stride=[1] padding=[0] dilation=[1] groups=1"
	const pointwise = "y = aten.convolution x filters b args=input|weight|bias shape=[2,160,12,11]" + conv
	const convBackward = " = aten.convolution_backward x x filters args=grad_output|input|weight" + conv
	weights := []onnx.Tensor{random("w", 160, 160), random("thin", 160, 16), random("b", 160), random("each", 2, 160, 160),
		random("filters", 160, 160, 1, 1), random("wide", 160, 160, 3, 3)}
	rows, images := []int{130, 160}, []int{2, 160, 12, 11}
	for name, tc := range map[string]struct {
		code     string
		shape    []int
		products int
	}{
		"a bias and a ReLU":   {"p = MatMul x w; s = Add p b; y = Relu s", []int{2, 65, 160}, 1},
		"alpha":               {"y = Gemm x w b alpha=0.3 transB=1", rows, 1},
		"added in place":      {"n = aten.neg x args=self; y = aten.addmm n x w args=self|mat1|mat2", rows, 1},
		"added to an operand": {"n = aten.neg x args=self; y = aten.addmm n n w args=self|mat1|mat2", rows, 1},
		"an adapter":          {"y = MatMul x thin", rows, 0},
		"a few tokens":        {"y = MatMul x w", []int{127, 160}, 0},
		"a batch of matrices": {"y = MatMul x each", []int{2, 130, 160}, 0},
		"1×1":                 {pointwise, images, 2},
		"its input gradient":  {"y" + convBackward, images, 2},
		"both gradients":      {"first,y" + convBackward, images, 4},
		"3×3":                 {"y = aten.convolution x wide args=input|weight shape=[2,160,10,9]" + conv, images, 0},
	} {
		t.Run(name, func(t *testing.T) {
			g, x := floatGraph(tc.code, weights...), random("x", tc.shape...)
			want, _ := runFor(t, onnx.Target{}, g, x)
			got, d := runFor(t, inInt8("cpu"), g, x)
			if products := strings.Count(d.kernels(), "gemm_rotated"); products != tc.products {
				t.Errorf("kernels = %q, want %d products in int8", d.kernels(), tc.products)
			}
			if e := relativeError(t, got, want); e > 0.015 || tc.products == 0 && e != 0 {
				t.Errorf("the relative error is %.4f", e)
			}
		})
	}
}

// q80 returns the bytes of a random weight in Q8_0, and the float32 tensor with the same elements.
func q80(name string, rows, columns int) (blocks, wide onnx.Tensor) {
	format := kernel.Q80.Format()
	data := random(name, format.Size(rows*columns)/4).Data
	for i := 0; i < len(data); i += format.Bytes {
		data[i+1] = 0x20 // This makes the scale about 0.01.
	}
	elements := make([]float32, rows*columns)
	kernel.Q80.Expand(elements, data)
	blocks = onnx.Tensor{Name: "blocks", Type: onnx.Uint8, Shape: []int{len(data)}, Data: data}
	return blocks, onnx.FromFloat32(name, []int{rows, columns}, elements)
}

func TestQ80WeightsGiveTheBitsOfFloat32(t *testing.T) {
	const code = `transposed = aten.t w args=self; head = aten.mm x transposed args=self|mat2
		back = aten.mm head w args=self|mat2; embedded = aten.embedding w ids args=weight|indices
		part = aten.slice w args=self shape=[130,160] start=3
		sliced = aten.add part x args=self|other; sine = aten.sin w args=self`
	blocks, wide := q80("w", 322, 160)
	g := onnxtest.Graph{
		Inputs:  slices.Concat(onnxtest.Values(onnx.Float32, "x"), onnxtest.Values(onnx.Int64, "ids")),
		Outputs: onnxtest.Values(onnx.Float32, "head", "back", "embedded", "sliced", "sine"),
	}
	results := func(first string, weight onnx.Tensor) ([]onnx.Tensor, *device) {
		g.Code, g.Weights = first+code, []onnx.Tensor{weight}
		d := newDevice(t)
		s, err := load(t, g).NewSessionFor(inInt8("cpu"), d)
		if err != nil {
			t.Fatal(err)
		}
		return run(t, s, random("x", 130, 160), onnx.FromInt64("ids", []int{3}, []int64{5, 0, 321})), d
	}
	want, _ := results("", wide)
	all, d := results("w = idlemesh.DequantizeQ80 blocks shape=[322,160]; ", blocks)
	for i, got := range all {
		if !bytes.Equal(got.Data, want[i].Data) {
			t.Errorf("%s differs", got.Name)
		}
	}
	for _, c := range d.commands {
		if c.Op == kernel.GemmRotated && c.B.Type != kernel.Q80 {
			t.Errorf("a product reads a float32 copy of its weights: %+v", c)
		}
	}
}

func TestQ80WeightMustMatchItsShape(t *testing.T) {
	blocks, _ := q80("w", 8, 64)
	for _, code := range []string{"blocks shape=[8,96]", "blocks shape=[0]", "x shape=[8,64]"} {
		g := floatGraph("w = idlemesh.DequantizeQ80 "+code+"; y = Add w x", blocks)
		if _, err := load(t, g).Estimate(random("x", 1)); err == nil || !strings.Contains(err.Error(), "Q8_0") {
			t.Errorf("%s: %v", code, err)
		}
	}
}

func TestInt8NeedsTheLatestKernels(t *testing.T) {
	target := onnx.Target{Kernels: 6, Precision: kernel.Int8Precision}
	_, err := load(t, floatGraph("y = Neg x")).NewSessionFor(target, newDevice(t))
	if err == nil || !strings.Contains(err.Error(), "version 7") {
		t.Errorf("error = %v", err)
	}
}

func TestEstimateCountsLargeProductsOfReplaysInBothPrecisions(t *testing.T) {
	m := load(t, floatGraph("h = MatMul x w; y = MatMul h thin", random("w", 128, 256), random("thin", 256, 8)))
	for _, target := range []onnx.Target{{}, inInt8("cuda")} {
		e, err := m.NewEstimator(target)
		for i := 0; i < 3 && err == nil; i++ {
			err = e.Run(random("x", 200, 128))
		}
		if got := e.Total().LargeProducts.FLOP; err != nil || got != 3*2*200*128*256 {
			t.Errorf("%v: %d FLOP, %v", target.Precision, got, err)
		}
	}
}
