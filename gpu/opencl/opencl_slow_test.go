//go:build slow

package opencl

import (
	"testing"

	"idlemesh/gpu/cpu"
	"idlemesh/gpu/kerneltest"
)

// Slow: PoCL needs minutes to compile every kernel.
func TestConformance(t *testing.T) { kerneltest.Run(t, openDevice(t)) }

// Slow: PoCL compiles every exact kernel.
func TestSameBitsAsTheCPU(t *testing.T) {
	reference := cpu.New(0)
	defer reference.Close()
	kerneltest.RunExact(t, openDevice(t), reference)
}
