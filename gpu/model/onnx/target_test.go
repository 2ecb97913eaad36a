package onnx_test

import (
	"bytes"
	"testing"

	"idlemesh/gpu/kernel"
	"idlemesh/gpu/model/onnx"
	"idlemesh/gpu/model/onnx/onnxtest"
)

// runFor returns the result of a replay with a target's commands, and those commands. The device is always a CPU.
func runFor(t *testing.T, target onnx.Target, g onnxtest.Graph, x onnx.Tensor) (onnx.Tensor, *device) {
	t.Helper()
	m, d := load(t, g), newDevice(t)
	s, err := m.NewSessionFor(target, d)
	if err != nil {
		t.Fatal(err)
	}
	run(t, s, x)
	if e, err := m.EstimateFor(target, x); err != nil || e.Memory < d.peak || e.Cost.FLOP != d.Spent().FLOP {
		t.Errorf("EstimateFor = %+v, %v, but the run took %d bytes and %d FLOP", e, err, d.peak, d.Spent().FLOP)
	}
	d.commands = nil
	return run(t, s, x)[0], d
}

const selfAttention = heads + "s = MatMul q k; d = Div s 8.0; p = Softmax d; y = MatMul p q"

func TestGPUsGetFewerCommandsAndTheSameBits(t *testing.T) {
	weights := []onnx.Tensor{random("w", 32, 32, 3, 3), random("mask", 6, 1, 1, 20)}
	for name, tc := range map[string]struct {
		code    string
		shape   []int
		kernels string
	}{
		"Winograd":       {"y = Conv x w", []int{2, 32, 62, 66}, "winograd_input gemm winograd_output"},
		"GELU":           {"y = Gelu x", []int{600, 1000}, "binary unary unary mul"},
		"long attention": {selfAttention, []int{1, 600, 2, 8}, "gemm softmax gemm"},
		"many sequences": {heads + "s = MatMul q k; m = Add s mask; p = Softmax m; y = MatMul p q", []int{6, 20, 3, 8},
			"binary binary binary gemm binary softmax gemm"},
	} {
		t.Run(name, func(t *testing.T) {
			g, x := floatGraph(tc.code, weights...), random("x", tc.shape...)
			want, onCPU := runFor(t, onnx.Target{}, g, x)
			for _, target := range []onnx.Target{{Backend: "cuda"}, {Backend: "opencl", Math: kernel.HalfMath}} {
				have, d := runFor(t, target, g, x)
				if !bytes.Equal(have.Data, want.Data) {
					t.Errorf("%+v: the result differs from a CPU's", target)
				}
				if d.kernels() != tc.kernels || len(d.commands) >= len(onCPU.commands) {
					t.Errorf("%+v: kernels = %q, want %q; a CPU has %q", target, d.kernels(), tc.kernels, onCPU.kernels())
				}
			}
		})
	}
}

func TestHalfMathUsesTheKernelsOfTheTensorCores(t *testing.T) {
	const (
		padded   = "fill copy fill copy binary binary gemm_f16"
		winograd = "winograd_input gemm_fast winograd_output"
	)
	weights := []onnx.Tensor{random("one", 64, 64, 1, 1), random("three", 128, 64, 3, 3), random("line", 128, 64, 3),
		random("same", 64, 64, 3, 3), random("few", 8, 64, 1, 1), random("b", 64), random("c", 128), random("r", 64, 1, 1)}
	images := []int{2, 64, 13, 12}
	for name, tc := range map[string]struct {
		code    string
		shape   []int
		kernels string
	}{
		"1×1":                {"y = Conv x one", images, "gemm_f16"},
		"bias and ReLU":      {"v = Conv x one b; y = Relu v", images, "binary gemm_f16"},
		"1×1 with a stride":  {"y = Conv x one strides=[2,2]", images, "binary gemm_f16"},
		"3×3 with a stride":  {"y = Conv x three c strides=[2,2] pads=[1,1,1,1]", images, "binary " + padded},
		"uneven and dilated": {"y = Conv x three dilations=[2,1] strides=[1,2] pads=[3,0,1,2]", images, padded},
		"one axis":           {"y = Conv x line pads=[1,1]", []int{2, 64, 40}, "fill copy binary gemm_f16"},
		"residual":           {"v = Conv x one b; a = Add x v; y = Relu a", images, "binary gemm_f16"},
		"a broadcast addend": {"v = Conv x one; a = Add v r; y = Relu a", images, "gemm_f16 binary unary"},
		"Winograd":           {"v = Conv x same pads=[1,1,1,1]; a = Add v x; y = Relu a", images, winograd + " add unary"},
		"few filters":        {"y = Conv x few", images, "conv2d"},
		"attention":          {selfAttention, []int{1, 70, 2, 64}, "attention_f16 binary"},
		"batched attention":  {selfAttention, []int{3, 70, 2, 64}, "binary binary binary attention_f16 binary"},
		"a small head":       {selfAttention, []int{1, 70, 2, 32}, "gemm_f16 softmax gemm_f16"},
		"a mask": {heads + "s = MatMul q k; m = Add s b; p = Softmax m; y = MatMul p q", []int{1, 64, 2, 64},
			"gemm_f16 add softmax gemm_f16"},
	} {
		t.Run(name, func(t *testing.T) {
			g, x := floatGraph(tc.code, weights...), random("x", tc.shape...)
			want, _ := runFor(t, onnx.Target{}, g, x)
			have, d := runFor(t, onnx.Target{Backend: "cuda", Math: kernel.HalfMath}, g, x)
			if err := compare(have, want, 1e-5, 1e-5); err != nil {
				t.Error(err)
			}
			d.commands = kernel.HalfMath.Relax(d.commands)
			if d.kernels() != tc.kernels {
				t.Errorf("kernels = %q, want %q", d.kernels(), tc.kernels)
			}
		})
	}
}

func TestLargeWorkIsSplitForEveryTarget(t *testing.T) {
	g := floatGraph("", random("w", 128, 64, 3, 3))
	for code, flop := range map[string]uint64{
		"a = Expand x [3,4096,4096]; p = MatMul a a; y = ReduceSum p":                2 * 3 << 36,
		"a = Expand x [256,64,129,129]; p = Conv a w strides=[2,2]; y = ReduceSum p": 2 * 256 * 128 * 576 << 12,
		"a = Expand x [2,16,4096,64]; k = Transpose a perm=[0,1,3,2];" +
			"s = MatMul a k; p = Softmax s; o = MatMul p a; y = ReduceSum o": 276 << 29,
	} {
		g.Code = code
		for _, target := range onnx.Targets() {
			e, err := load(t, g).EstimateFor(target, random("x", 1))
			if err != nil || !e.Fixed || e.Cost.FLOP < flop || e.Cost.FLOP > flop+flop/20 {
				t.Errorf("%s for %+v: %+v, %v, want about %d FLOP", code, target, e, err, flop)
			}
		}
	}
}
