//go:build linux && cgo

package cuda_test

import (
	"testing"

	"idlemesh/gpu/cpu"
	"idlemesh/gpu/cuda"
	"idlemesh/gpu/internal/selftest"
	"idlemesh/gpu/kernel"
	"idlemesh/gpu/kerneltest"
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

// A decode loop repeats its kernels with other positions and buffers, which a graph must take over.
func TestGraphFollowsChangingArguments(t *testing.T) {
	b, reference := openGPU(t, healthyGPU), cpu.New(0)
	defer reference.Close()
	b.UseFastKernels(true)
	for rows := uint32(62); rows < 68; rows++ {
		c := selftest.NewCase("step", selftest.Ordinary)
		var x kernel.Operand
		for range 4 {
			attention := selftest.Attention(kernel.Attention, 1, 4, 2, 16, rows)
			attention.A = c.Add(kernel.Command{Op: kernel.RMSNorm, M: 1, N: 64, A: x}).Dst
			x = c.Add(attention).Dst
		}
		want, _ := c.Run(reference)
		if got, err := c.Run(b); err != nil || selftest.Compare(got, want, 0) != nil {
			t.Fatalf("%d rows: the result differs from the CPU's: %v", rows, err)
		}
	}
	if b.Graphs() != 1 {
		t.Errorf("%d graphs, want one", b.Graphs())
	}
}
