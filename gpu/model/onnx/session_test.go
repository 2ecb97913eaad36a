package onnx_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"idlemesh/gpu/internal/runner/array"
	"idlemesh/gpu/kernel"
	"idlemesh/gpu/model/onnx"
	"idlemesh/gpu/model/onnx/onnxtest"
)

func vector(elements ...float32) onnx.Tensor {
	return onnx.FromFloat32("x", []int{len(elements)}, elements)
}

func TestRunsWithEqualShapesFollowTheirData(t *testing.T) {
	branch := func(op string) onnxtest.Graph {
		return onnxtest.Graph{Outputs: onnxtest.Values(onnx.Float32, "r"), Code: "r = " + op + " twice"}
	}
	subgraphs := map[string]onnxtest.Graph{"negate": branch("Neg"), "keep": branch("Identity"), "double": {
		Inputs: onnxtest.Values(0, "i", "go", "a"), Outputs: onnxtest.Values(0, "go", "b"), Code: "b = Add a a"}}
	inputs := [][]float32{{1, 2, 0}, {1, 0, 4}, {3, 2, 1}, {1, 2, 0}}
	for code, want := range map[string]string{
		"d = Add x x; i = Cast d to=7; m = Mod i 3; y = Gather x m":   "[0 2 1] [4 1 4] [3 2 1] [0 2 1]",
		"d = Add x x; n = NonZero d; f = Cast n to=1; y = Squeeze f":  "[0 1] [0 2] [0 1 2] [0 1]",
		"h = Slice x [0] [1]; n = Cast h to=7; y = Expand h n":        "[1] [1] [3 3 3] [1]",
		"h = Gather x 0; n = Cast h to=7; y = Loop n _ x body=double": "[2 4 0] [2 0 8] [24 16 8] [2 4 0]",
		"twice = Add x x; s = ReduceSum x; c = Less s 5.5; y = If c then_branch=negate else_branch=keep": "" +
			"[-2 -4 -0] [-2 -0 -8] [6 4 2] [-2 -4 -0]",
	} {
		g := floatGraph(code)
		g.Subgraphs = subgraphs
		s, _ := open(t, g)
		var have []string
		for _, x := range inputs {
			have = append(have, fmt.Sprint(floats(t, run(t, s, vector(x...))[0])))
		}
		if strings.Join(have, " ") != want {
			t.Errorf("%s\ngave %v, want %s", code, have, want)
		}
	}
}

func TestReplaySkipsTheGraph(t *testing.T) {
	code := "v0 = Identity x;"
	for i := range 100 {
		code += fmt.Sprintf("s%d = Shape v%[1]d; r%[1]d = Reshape v%[1]d s%[1]d; v%d = Tanh r%[1]d;", i, i+1)
	}
	s, _ := open(t, floatGraph(code+"y = Identity v100"))
	x := random("x", 4, 4)
	if allocations := testing.AllocsPerRun(5, func() { run(t, s, x) }); allocations > 100 {
		t.Errorf("a run of 300 nodes made %v allocations", allocations)
	}
}

func TestOutputsAreTheCallers(t *testing.T) {
	g := floatGraph("y = Identity x; z = Identity w", random("w", 3))
	g.Outputs = onnxtest.Values(onnx.Float32, "y", "z")
	s, _ := open(t, g)
	x := vector(1, 2)
	for _, output := range run(t, s, x) {
		clear(output.Data)
	}
	if have := run(t, s, x); !slices.Equal(floats(t, have[0]), []float32{1, 2}) ||
		!slices.Equal(have[1].Data, g.Weights[0].Data) {
		t.Errorf("after the first outputs were cleared, Run = %v", have)
	}
}

func TestSessionSurvivesErrors(t *testing.T) {
	s, d := open(t, floatGraph("e = Abs x; i = Cast e to=7; y = Gather e i"))
	for _, bad := range []onnx.Tensor{vector(0, 7), vector(0, 7), {Name: "x", Type: onnx.Float32, Shape: []int{2}}} {
		if _, err := s.Run(bad); err == nil {
			t.Errorf("Run(%v) succeeded", bad)
		}
		if have := floats(t, run(t, s, vector(1, 0))[0]); !slices.Equal(have, []float32{0, 1}) {
			t.Errorf("Run after an error = %v", have)
		}
	}
	s.Close()
	if _, err := s.Run(vector(1, 0)); err == nil || d.live != 0 {
		t.Errorf("after Close, Run returned %v and %d buffers are left", err, d.live)
	}
}

func TestBuffersAreReused(t *testing.T) {
	code := "v0 = Identity x;"
	for i := range 20 {
		code += fmt.Sprintf("n%d = Neg v%[1]d; v%d = Sub v%[1]d n%[1]d;", i, i+1)
	}
	s, d := open(t, floatGraph(code+"y = Identity v20"))
	const step = 1 << 16
	// Growing shapes, as in a KV cache, must not pile up the buffers of smaller ones.
	for n := 16 * step; n <= 24*step; n += step {
		run(t, s, onnx.FromFloat32("x", []int{n}, make([]float32, n)))
	}
	if tensor := uint64(4 * 24 * step); d.peak > 12*tensor {
		t.Errorf("9 runs with 40 tensors of up to %d bytes took %d bytes", tensor, d.peak)
	}
}

// An inputDevice loads weights by itself, as guest.Device does.
type inputDevice struct {
	*device
	file   []byte
	loaded int
}

func (d *inputDevice) FromInput(_ string, offset, size uint64) (kernel.Buffer, error) {
	d.loaded++
	return d.Load(fmt.Sprint(offset), size, func(at uint64, p []byte) error {
		copy(p, d.file[offset+at:])
		return nil
	})
}

func TestWeightTypesAndExternalData(t *testing.T) {
	const n = 40_007 // The elements after the last block of 32 take another path.
	for _, typ := range []onnx.DataType{
		onnx.Float32, onnx.Float16, onnx.BFloat16, onnx.Float64, onnx.Int8, onnx.Uint8, onnx.Int32,
	} {
		w := array.New(typ, n)
		for i := range n {
			w.Set(i, float64(i%256))
		}
		want := w.Cast(onnx.Float32).F
		for _, external := range []string{"", "weights.bin"} {
			odd := onnx.Tensor{Name: "odd", Type: onnx.Int8, Data: []byte{1}} // It misaligns w in the file.
			g := floatGraph("f = Cast w to=1; y = Add f x", odd,
				onnx.Tensor{Name: "w", Type: typ, Shape: w.Shape, Data: w.Bytes()})
			direct := &inputDevice{device: newDevice(t), file: g.Model()}
			g.External = external
			if external != "" {
				direct.file = g.ExternalData()
			}
			for _, d := range []onnx.Device{newDevice(t), direct} {
				s, err := load(t, g).NewSession(d)
				if err != nil {
					t.Fatal(err)
				}
				if !slices.Equal(floats(t, run(t, s, vector(0))[0]), want) {
					t.Errorf("%v weights in %q on %T have changed", typ, external, d)
				}
			}
			if converted := typ == onnx.Float64 || typ == onnx.Int32; direct.loaded != 1 && !converted {
				t.Errorf("%v weights passed through the module's memory", typ)
			}
		}
	}
}

func TestRecycledOutputsAreReusedAndOthersAreKept(t *testing.T) {
	s, _ := open(t, floatGraph("y = Relu x"))
	ones, minus := slices.Repeat([]float32{1}, 1024), slices.Repeat([]float32{-1}, 1024)
	kept := run(t, s, onnx.FromFloat32("x", []int{1024}, ones))[0]
	recycled := run(t, s, onnx.FromFloat32("x", []int{1024}, ones))[0]
	s.Recycle(recycled)
	next := run(t, s, onnx.FromFloat32("x", []int{1024}, minus))[0]
	last := run(t, s, onnx.FromFloat32("x", []int{1024}, ones))[0]
	if &next.Data[0] != &recycled.Data[0] {
		t.Error("the recycled memory was not reused")
	}
	if !slices.Equal(floats(t, kept), ones) || !slices.Equal(floats(t, last), ones) ||
		!slices.Equal(floats(t, next), make([]float32, 1024)) {
		t.Error("an output has the elements of another run")
	}
}
