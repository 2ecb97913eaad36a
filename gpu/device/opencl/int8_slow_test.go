//go:build slow && linux

package opencl_test

import (
	"bytes"
	"errors"
	"testing"

	"idlemesh/gpu/device/cpu"
	"idlemesh/gpu/device/opencl"
	"idlemesh/gpu/internal/tasktest"
)

// Slow: PoCL compiles the kernels.
func TestHundredInt8StepsGiveTheCPUsBytes(t *testing.T) {
	want, errCPU := tasktest.TrainInt8(cpu.New(0), "cpu", 100)
	got, err := tasktest.TrainInt8(opencl.OpenThrough(t), "opencl", 100)
	if err := errors.Join(errCPU, err); err != nil || !bytes.Equal(got, want) {
		t.Errorf("the losses or the weights differ from the CPU's: %v", err)
	}
}
