package gpu_test

import (
	"slices"
	"testing"

	"idlemesh/gpu"
	"idlemesh/gpu/cpu"
	"idlemesh/gpu/kernel"
)

// A degradedCPU has fallen back from its best instruction set.
type degradedCPU struct{ *cpu.Backend }

func (degradedCPU) Rejected() []kernel.Choice { return []kernel.Choice{{Name: "AVX-512", Wrong: true}} }

func TestCPUThatFallsBackIsExactAndReportsIt(t *testing.T) {
	b := degradedCPU{cpu.New(0)}
	defer b.Close()
	r, err := gpu.New(b, 0).SelfTest(true, func(gpu.Step) {})
	if err != nil || r.Inexact != "" || !slices.Equal(r.Choices, b.Rejected()) {
		t.Errorf("got %+v, %v", r, err)
	}
}
