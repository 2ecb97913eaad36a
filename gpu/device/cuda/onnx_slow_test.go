//go:build linux && cgo && slow

package cuda_test

import (
	"bytes"
	"errors"
	"io"
	"math/rand/v2"
	"os"
	"testing"

	"idlemesh/gpu/device"
	"idlemesh/gpu/device/cpu"
	"idlemesh/gpu/internal/selftest"
	"idlemesh/gpu/internal/tasktest"
	"idlemesh/gpu/kernel"
	"idlemesh/gpu/model/onnx"
	"idlemesh/gpu/model/onnx/onnxtest"
)

// A sessionDevice is a session as the runner's device.
type sessionDevice struct{ *device.Session }

func (d sessionDevice) Free(b kernel.Buffer) { _ = d.Session.Free(b) }

func normal(name string, deviation float64, shape ...int) onnx.Tensor {
	n, r := 1, rand.New(rand.NewPCG(uint64(name[0]), 0))
	for _, d := range shape {
		n *= d
	}
	elements := make([]float32, n)
	for i := range elements {
		elements[i] = float32(deviation * r.NormFloat64())
	}
	return onnx.FromFloat32(name, shape, elements)
}

// Slow: it interprets every instruction of two convolutions and an attention.
func TestONNXOnShippedPTX(t *testing.T) {
	file := onnxtest.Graph{
		Inputs: onnxtest.Values(onnx.Float32, "x"), Outputs: onnxtest.Values(onnx.Float32, "y"),
		Weights: []onnx.Tensor{normal("one", 0.1, 64, 64, 1, 1), normal("b", 1, 64), normal("three", 0.02, 128, 64, 3, 3)},
		Code: `c = Conv x one b; a = Add c x; r = Relu a; d = Conv r three strides=[2,2] pads=[1,1,1,1]
			k = Reshape d [1,2,64,64]; q = Transpose k perm=[0,1,3,2]
			s = MatMul q k; e = Div s 8.0; p = Softmax e; y = MatMul p q`,
	}.Model()
	infer := func(b device.Backend, target onnx.Target) []byte {
		check := func(err error) {
			t.Helper()
			if err != nil {
				t.Fatal(err)
			}
		}
		device := sessionDevice{device.New(b, 0).Session(0, kernel.Reference{})}
		defer device.Close()
		section := io.NewSectionReader(bytes.NewReader(file), 0, int64(len(file)))
		model, err := onnx.Load(onnx.File{SectionReader: section}, nil)
		check(err)
		session, err := model.NewSessionFor(target, device)
		check(err)
		outputs, err := session.Run(normal("x", 1, 1, 64, 16, 16))
		check(err)
		return outputs[0].Data
	}
	in := newInterpreter(t)
	for _, math := range []kernel.Math{kernel.ExactMath, kernel.HalfMath} {
		b := in.open(t)
		b.UseFastKernels(true)
		got := infer(b, onnx.Target{Backend: "cuda", Math: math, Kernels: kernel.LatestVersion})
		want := infer(cpu.New(0), onnx.Target{Math: math, Kernels: kernel.LatestVersion})
		if err := selftest.Compare(got, want, 0); err != nil {
			t.Errorf("with %v math: %v", math, err)
		}
	}
	if log, err := os.ReadFile(in.log); !bytes.Contains(log, []byte("ran mma_half")) {
		t.Errorf("mma_half has not run: %v", err)
	}
}

// Slow: it interprets every instruction of two training steps.
func TestONNXOnShippedPTXInInt8(t *testing.T) {
	want, errCPU := tasktest.TrainInt8(cpu.New(0), "cpu", 2)
	b := newInterpreter(t).open(t)
	b.UseFastKernels(true)
	got, err := tasktest.TrainInt8(b, "cuda", 2)
	if err := errors.Join(errCPU, err); err != nil || !bytes.Equal(got, want) {
		t.Errorf("the losses or the weights differ from the CPU's: %v", err)
	}
}
