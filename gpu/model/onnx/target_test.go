package onnx_test

import (
	"bytes"
	"strings"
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
			for _, target := range []onnx.Target{{Backend: "cuda"}, {Backend: "opencl"}} {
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

func TestHalfMathIsCloseToFloat32AndEqualOnEveryBackend(t *testing.T) {
	weights := []onnx.Tensor{random("one", 64, 64, 1, 1), random("three", 128, 64, 3, 3), random("line", 128, 64, 3),
		random("same", 64, 64, 3, 3), random("few", 8, 64, 1, 1), random("b", 64), random("c", 128),
		random("groups", 128, 64, 1, 1), random("w", 96, 64), random("thin", 96, 16)}
	images := []int{2, 64, 13, 12}
	for name, tc := range map[string]struct {
		code   string
		shape  []int
		isHalf bool
	}{
		"1×1":                 {"y = Conv x one", images, true},
		"1×1 on large images": {"y = Conv x one b", []int{2, 64, 20, 17}, true},
		"1×1 in groups":       {"y = Conv x groups group=2", []int{1, 128, 20, 17}, true},
		"bias and ReLU":       {"v = Conv x one b; y = Relu v", images, true},
		"1×1 with a stride":   {"y = Conv x one strides=[2,2]", images, true},
		"3×3 with a stride":   {"y = Conv x three c strides=[2,2] pads=[1,1,1,1]", images, true},
		"uneven and dilated":  {"y = Conv x three dilations=[2,1] strides=[1,2] pads=[3,0,1,2]", images, true},
		"one axis":            {"y = Conv x line pads=[1,1]", []int{2, 64, 40}, true},
		"a layer":             {"v = MatMul x w; a = Add v b; y = Relu a", []int{2, 3, 96}, true},
		"Winograd":            {"y = Conv x same pads=[1,1,1,1]", images, false},
		"few filters":         {"y = Conv x few", images, false},
		"a thin layer":        {"y = MatMul x thin", []int{2, 300, 96}, false},
		"a step of decoding":  {"y = MatMul x w", []int{200, 1, 96}, false},
		"attention":           {selfAttention, []int{1, 70, 2, 64}, false},
	} {
		t.Run(name, func(t *testing.T) {
			g, x := floatGraph(tc.code, weights...), random("x", tc.shape...)
			want, _ := runFor(t, onnx.Target{}, g, x)
			half := onnx.Target{Math: kernel.HalfMath, Kernels: kernel.LatestVersion}
			have, d := runFor(t, half, g, x)
			if e := relativeError(t, have, want); !(e < 0x1p-9) || strings.Contains(d.kernels(), "gemm_half") != tc.isHalf {
				t.Errorf("the relative error is %g with the kernels %q", e, d.kernels())
			}
			half.Backend = "cuda"
			if onGPU, _ := runFor(t, half, g, x); !bytes.Equal(onGPU.Data, have.Data) {
				t.Error("a GPU's commands give other bits")
			}
			if old, _ := runFor(t, onnx.Target{Math: kernel.HalfMath, Kernels: 9}, g, x); !bytes.Equal(old.Data, want.Data) {
				t.Error("version 9 does not compute in float32")
			}
		})
	}
}

func TestOnlyAutocastInFloat32AppliesToMarkedNodes(t *testing.T) {
	g := floatGraph("a = MatMul x w half=1; y = MatMul a w", random("w", 64, 64))
	for target, want := range map[onnx.Target]string{
		{}:               "gemm gemm",
		{Autocast: true}: "gemm_half gemm",
		{Autocast: true, Precision: kernel.Int8Precision}: "gemm gemm",
	} {
		target.Kernels = kernel.LatestVersion
		if _, d := runFor(t, target, g, random("x", 5, 64)); d.kernels() != want {
			t.Errorf("%+v: kernels = %q, want %q", target, d.kernels(), want)
		}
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
