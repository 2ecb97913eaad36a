package device_test

import (
	"slices"
	"testing"

	"idlemesh/gpu/device"
	"idlemesh/gpu/device/cpu"
	"idlemesh/gpu/kernel"
)

// A degradedCPU has fallen back from its best instruction set.
type degradedCPU struct{ *cpu.Backend }

func (degradedCPU) Rejected() []kernel.Choice { return []kernel.Choice{{Name: "AVX-512", Wrong: true}} }

func TestCPUThatFallsBackIsExactAndReportsIt(t *testing.T) {
	b := degradedCPU{cpu.New(0)}
	defer b.Close()
	r, err := device.New(b, 0).SelfTest(true, func(device.Step) {})
	if err != nil || r.Inexact != "" || !slices.Equal(r.Choices, b.Rejected()) {
		t.Errorf("got %+v, %v", r, err)
	}
}
