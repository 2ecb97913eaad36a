package onnx_test

import (
	"math"
	"regexp"
	"slices"
	"strings"
	"testing"

	"idlemesh/gpu/kernel"
	"idlemesh/gpu/model/onnx"
	"idlemesh/gpu/model/onnx/onnxtest"
)

// unfusable passes every result through a Sum of one input, which no pattern sees through.
func unfusable(code string) string {
	return regexp.MustCompile(`(\w+) = ([^;\n]*)`).ReplaceAllString(code, "${1}0 = $2; $1 = Sum ${1}0")
}

func (d *device) kernels() string {
	var names []string
	for _, c := range d.commands {
		names = append(names, kernel.Find(c.Op).Name)
	}
	return strings.Join(names, " ")
}

const (
	rootMeanSquare = "sq = Pow d 2.0; v = ReduceMean sq [-1]; e = Add v 1e-5; r = Sqrt e;"
	heads          = "q = Transpose x perm=[0,2,1,3]; k = Transpose x perm=[0,2,3,1];"
)

func TestFusionKeepsResultsAndSavesKernels(t *testing.T) {
	weights := []onnx.Tensor{random("w", 32, 32), random("g", 32), random("b", 32), random("f", 4, 20, 3, 3),
		random("mask", 2, 1, 1, 20)}
	for name, c := range map[string]struct{ code, kernels string }{
		"layer norm": {"m = ReduceMean x [-1]; d = Sub x m;" + rootMeanSquare + "n = Div d r; s = Mul n g; y = Add s b",
			"layernorm"},
		"RMS norm": {"d = Identity x;" + rootMeanSquare + "i = Div 1.0 r; n = Mul d i; c = Cast n to=1; y = Mul g c",
			"rmsnorm"},
		"GELU": {"u = Div x 1.4142135; e = Erf u; p = Add e 1.0; h = Mul x p; y = Mul h 0.5", "binary unary unary mul"},
		"linear with tanh GELU": {`m = MatMul x w; a = Add b m; h = Mul a 0.5; c = Pow a 3.0; s = Mul c 0.044715
			i = Add a s; u = Mul i 0.7978846; t = Tanh u; p = Add t 1.0; y = Mul h p`, "gemm"},
		"linear with SiLU":      {"m = MatMul x w; s = Sigmoid m; y = Mul m s", "gemm"},
		"convolution with ReLU": {"c = Conv x f; y = Relu c", "conv2d"},
		"a shared product":      {"m = MatMul x w; a = Add m b; y = Mul a m", "gemm add mul"},
		"attention": {heads + `a = Mul q 0.4; c = Mul k 0.4; s = MatMul a c; d = Div s 2.0; m = Add d mask
			p = Softmax m; y = MatMul p q`, "gemm gemm binary softmax gemm gemm"},
		"softmax over another axis":  {heads + "s = MatMul q k; p = Softmax s axis=1; y = MatMul p q", ""},
		"a factor that is no scalar": {heads + "s = MatMul q k; m = Mul s mask; p = Softmax m; y = MatMul p q", ""},
	} {
		t.Run(name, func(t *testing.T) {
			g, x := floatGraph(c.code, weights...), random("x", 2, 20, 3, 32)
			s, d := open(t, g)
			have := run(t, s, x)
			g.Code = unfusable(c.code)
			plain, _ := open(t, g)
			if err := compare(have[0], run(t, plain, x)[0], 1e-4, 1e-4); err != nil {
				t.Error(err)
			}
			if c.kernels != "" && (d.kernels() != c.kernels || d.reads != 1) {
				t.Errorf("kernels = %q with %d reads, want %q with 1", d.kernels(), d.reads, c.kernels)
			}
		})
	}
}

func TestAttentionClearsRowsThatAreMaskedOut(t *testing.T) {
	inf := float32(math.Inf(1))
	mask := onnx.FromFloat32("mask", []int{2, 2}, []float32{-inf, -inf, -inf, 0})
	for _, shape := range [][]int{{1, 2, 2}, {2, 2}} { // Only the first shape is an ordinary attention.
		s, d := open(t, floatGraph(`s = MatMul x x; m = Add s mask; p = Softmax m
			n = IsNaN p; z = Where n 0.0 p; y = MatMul z x`, mask))
		have := floats(t, run(t, s, onnx.FromFloat32("x", shape, []float32{1, 2, 3, 4}))[0])
		if !slices.Equal(have, []float32{0, 0, 3, 4}) || d.reads != 1 {
			t.Errorf("shape %v: Run = %v with %d reads, want [0 0 3 4] with 1", shape, have, d.reads)
		}
	}
}

func TestLongAttentionIsTiled(t *testing.T) {
	const tokens = 1100
	g := floatGraph(heads+"s = MatMul q k; m = Add s mask; p = Softmax m; y = MatMul p q", random("mask", tokens, 1))
	x := random("x", 2, tokens, 2, 8)
	s, d := open(t, g)
	have := run(t, s, x)
	if scores := uint64(4 * 2 * 2 * tokens * tokens); d.peak > scores/4 {
		t.Errorf("the run took %d bytes, and all its scores would take %d", d.peak, scores)
	}
	g.Code = unfusable(g.Code)
	plain, _ := open(t, g)
	if err := compare(have[0], run(t, plain, x)[0], 1e-5, 1e-5); err != nil {
		t.Error(err)
	}
}

func TestConstantsAreFoldedOnceAndThenFreed(t *testing.T) {
	s, d := open(t, floatGraph("a = Exp w; b = MatMul a a; c = Transpose b; y = MatMul x c", random("w", 64, 64)))
	if have := d.kernels(); have != "unary gemm" || d.live != 1 {
		t.Errorf("loading ran %q and left %d buffers, want the exp and the product in 1", have, d.live)
	}
	d.commands = nil
	run(t, s, random("x", 3, 64))
	if d.kernels() != "gemm" || d.commands[0].Flags != kernel.TransB {
		t.Errorf("the run submitted %+v, want one gemm that reads the transposed constant in place", d.commands)
	}
}

func TestHugeProductsAreSplit(t *testing.T) {
	g := onnxtest.Graph{Inputs: onnxtest.Values(onnx.Float32, "x"), Outputs: onnxtest.Values(onnx.Float32, "y"),
		Code: "a = Expand x [3,4096,4096]; p = MatMul a a; y = ReduceSum p"}
	e, err := load(t, g).Estimate(random("x", 1))
	if want := uint64(2 * 3 << 36); err != nil || !e.Fixed || e.Cost.FLOP < want || e.Cost.FLOP > want+want/100 {
		t.Errorf("Estimate = %+v, %v, want about %d FLOP in lists that the device accepts", e, err, want)
	}
}

func TestEstimateMatchesTheRun(t *testing.T) {
	g := floatGraph("m = MatMul x w; r = Relu m; y = Softmax r", random("w", 128, 96))
	x := random("x", 7, 128)
	e, err := load(t, g).Estimate(x)
	s, d := open(t, g)
	run(t, s, x)
	spent := d.Spent()
	want := onnx.Estimate{Fixed: true, Memory: d.peak, Cost: kernel.Cost{FLOP: spent.FLOP, Bytes: spent.Bytes}}
	if e != want || err != nil {
		t.Errorf("Estimate = %+v, %v, want %+v", e, err, want)
	}
	if _, err := load(t, g).Estimate(random("x", 7, 5)); err == nil || !strings.Contains(err.Error(), "[7 5]") {
		t.Errorf("Estimate with a wrong shape: %v", err)
	}
	endless := onnxtest.Graph{Inputs: slices.Concat(onnxtest.Values(onnx.Int64, "i"), onnxtest.Values(onnx.Bool, "c"),
		onnxtest.Values(onnx.Float32, "a")), Outputs: onnxtest.Values(0, "c", "a")}
	for _, code := range []string{"e = Exp x; n = NonZero e; y = Cast n to=1", "y = Loop _ _ x body=endless"} {
		g := floatGraph(code)
		g.Subgraphs = map[string]onnxtest.Graph{"endless": endless}
		if e, err := load(t, g).Estimate(x); e.Fixed || err != nil {
			t.Errorf("%s: Estimate = %+v, %v, want one that is not fixed", code, e, err)
		}
	}
}
