//go:build linux && cgo

package cuda_test

import (
	"testing"

	"idlemesh/gpu/device/cpu"
	"idlemesh/gpu/device/cuda"
	"idlemesh/gpu/device/internal/kerneltest"
)

// conform runs the conformance suite with the plain kernels and with the fast ones.
func conform(t *testing.T, b *cuda.Backend) {
	reference := cpu.New(0)
	defer reference.Close()
	for _, name := range []string{"plain", "fast"} {
		b.UseFastKernels(name == "fast")
		t.Run(name, func(t *testing.T) {
			kerneltest.Run(t, b)
			kerneltest.RunExact(t, b, reference)
		})
	}
}
