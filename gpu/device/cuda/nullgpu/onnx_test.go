//go:build slow && linux && cgo

package nullgpu_test

import (
	"bytes"
	"fmt"
	"testing"

	"idlemesh/gpu/kernel"
	"idlemesh/gpu/model/onnx"
	"idlemesh/gpu/model/onnx/job"
	"idlemesh/gpu/model/onnx/onnxtest"
)

// Slow: it builds the ONNX runner, and loads models of 25 and 85 million weights.
func TestONNXBudgets(t *testing.T) {
	n := newNode(t)
	for _, tc := range []struct {
		name  string
		model *network
		most  budget
		half  bool
	}{
		{"resnet50-1", resNet50(1), budget{120, 1, 0}, false},
		{"resnet50-32", resNet50(32), budget{140, 4, 0}, false},
		{"resnet50-32-f16", resNet50(32), budget{440, 4, 0}, true},
		{"bert-1x512", bertBase(1, 512, true), budget{250, 1, 0}, false},
		{"bert-32x128", bertBase(32, 128, true), budget{360, 2, 0}, false},
		{"unmasked-32x128-f16", bertBase(32, 128, false), budget{430, 2, 0}, true},
	} {
		t.Run(tc.name, func(t *testing.T) {
			u := measure(t, n, tc.model.infer(tc.half))
			tc.most.check(t, u)
			// ResNet-50 has 36 convolutions of 1×1, and the encoder has more matmuls than that.
			if half := u["HalfKernels"]; tc.half && half < 36 || !tc.half && half > 0 {
				t.Errorf("%d kernels have used the fp16 tensor cores", half)
			}
		})
	}
}

// A network is an ONNX graph whose weights overlap in a file of zeros. It ends with ArgMax, by which the driver knows
// the end of a run.
type network struct {
	onnxtest.Graph
	inputs []onnx.Tensor
	values int
}

func (g *network) input(name string, shape ...int) string {
	size := 1
	for _, d := range shape {
		size *= d
	}
	g.inputs = append(g.inputs, onnx.FromFloat32(name, shape, make([]float32, size)))
	g.Inputs = append(g.Inputs, onnxtest.Values(onnx.Float32, name)...)
	return name
}

func (g *network) weight(shape ...int) string {
	name := fmt.Sprint("w", len(g.Weights))
	g.Weights = append(g.Weights, onnx.Tensor{Name: name, Type: onnx.Float32, Shape: shape})
	return name
}

// op adds a node, and returns the name of its result.
func (g *network) op(words ...any) string {
	g.values++
	name := fmt.Sprint("v", g.values)
	g.Code += name + " = " + fmt.Sprintln(words...)
	return name
}

func (g *network) linear(x string, in, out int) string {
	return g.op("Add", g.op("MatMul", x, g.weight(in, out)), g.weight(out))
}

func (g *network) classify(x string, in, classes int) *network {
	g.Outputs = onnxtest.Values(onnx.Int64, g.op("ArgMax", g.linear(x, in, classes), "axis=1"))
	g.External = "weights"
	return g
}

func resNet50(images int) *network {
	g := new(network)
	conv := func(x string, in, out, size, stride int) string {
		return g.op("Conv", x, g.weight(out, in, size, size), g.weight(out),
			fmt.Sprintf("strides=[%d,%[1]d] pads=[%d,%[2]d,%[2]d,%[2]d]", stride, size/2))
	}
	x, in := g.op("Relu", conv(g.input("x", images, 3, 224, 224), 3, 64, 7, 2)), 64
	x = g.op("MaxPool", x, "kernel_shape=[3,3] strides=[2,2] pads=[1,1,1,1]")
	for stage, blocks := range []int{3, 4, 6, 3} {
		width, stride := 64<<stage, min(stage+1, 2)
		for range blocks {
			y := g.op("Relu", conv(x, in, width, 1, 1))
			y = conv(g.op("Relu", conv(y, width, width, 3, stride)), width, 4*width, 1, 1)
			if in != 4*width {
				x = conv(x, in, 4*width, 1, stride)
			}
			x, in, stride = g.op("Relu", g.op("Add", y, x)), 4*width, 1
		}
	}
	return g.classify(g.op("Flatten", g.op("GlobalAveragePool", x)), in, 1000)
}

// bertBase returns BERT's encoder without its embeddings. Without the mask, it is like a vision transformer.
func bertBase(sequences, tokens int, masked bool) *network {
	const width = 768
	g := new(network)
	x := g.input("x", sequences, tokens, width)
	if masked {
		g.input("mask", sequences, 1, 1, tokens)
	}
	heads := func(perm string) string {
		return g.op("Transpose", g.op("Reshape", g.linear(x, width, width), "[0,0,12,64]"), "perm="+perm)
	}
	addNorm := func(y string) string {
		return g.op("LayerNormalization", g.op("Add", y, x), g.weight(width), g.weight(width))
	}
	for range 12 {
		scores := g.op("Div", g.op("MatMul", heads("[0,2,1,3]"), heads("[0,2,3,1]")), "8.0")
		if masked {
			scores = g.op("Add", scores, "mask")
		}
		mixed := g.op("Transpose", g.op("MatMul", g.op("Softmax", scores), heads("[0,2,1,3]")), "perm=[0,2,1,3]")
		x = addNorm(g.linear(g.op("Reshape", mixed, "[0,0,768]"), width, width))
		x = addNorm(g.linear(g.op("Gelu", g.linear(x, width, 4*width)), 4*width, width))
	}
	return g.classify(g.op("Gather", x, "0", "axis=1"), width, 2)
}

// infer runs the network on a few samples.
func (g *network) infer(half bool) workload {
	return func(t testing.TB, n *node) []unit {
		const samples = 5
		k := n.newBareTask(t, "onnx")
		if half {
			k.spec.Args = []string{"-math", "f16"}
			k.spec.Kernels = kernel.ArrayVersion
		}
		k.spec.Inputs[job.ModelFile] = k.add(blobOf(g.Model()))
		k.spec.Inputs[job.DataFile(1)] = k.add(&blob{size: 16 << 20})
		for _, in := range g.inputs {
			var file bytes.Buffer
			if err := onnx.WriteNPY(&file, in); err != nil {
				t.Fatal(err)
			}
			added := k.add(blobOf(file.Bytes()))
			for i := range samples {
				k.spec.Inputs[fmt.Sprintf("%s/%d.npy", in.Name, i)] = added
			}
		}
		units, err := n.run(t.Context(), k)
		return last(t, samples-2, units, err)
	}
}
