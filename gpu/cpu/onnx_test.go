package cpu_test

import (
	"os"
	"testing"

	"idlemesh/gpu/cpu"
	"idlemesh/gpu/kerneltest/onnx"
)

// TestONNX runs the ONNX project's operator test cases directly on the kernels, without the runner in between.
func TestONNX(t *testing.T) {
	if _, err := os.Stat(onnx.Dir); err != nil {
		t.Skipf("%v: install libonnx-testdata", err)
	}
	if onnx.Run(t, cpu.New(0), onnx.Dir) == "" {
		t.Errorf("%s holds no test cases", onnx.Dir)
	}
}
