package cpu

import (
	"testing"

	"idlemesh/gpu/device/internal/conformance"
	"idlemesh/gpu/internal/selftest"
	"idlemesh/gpu/kernel"
)

func TestArrayKernelsGiveTheBitsOfPlainGo(t *testing.T) {
	best, plain := New(0), newBackend(0, features{})
	defer best.Close()
	defer plain.Close()
	for _, c := range conformance.Arrays() {
		if err := c.Run(best, plain); err != nil {
			t.Errorf("%s: %v", c.Name, err)
		}
	}
}

func BenchmarkArrayKernels(b *testing.B) {
	d := New(0)
	defer d.Close()
	for _, c := range []kernel.Command{
		selftest.Product(kernel.F64, 1024, 1024, 1024, 1, false, false),
		selftest.Product(kernel.F64, 1024, 1024, 1024, 1, true, true),
		selftest.Transform(kernel.F64, 0, 4096, 256, 1, 1), selftest.Transform(kernel.F32, 0, 4096, 256, 1, 1),
		selftest.Transform(kernel.F64, kernel.Twiddle, 1, 1024, 1024, 1), selftest.Transform(kernel.F64, 0, 1, 1024, 1024, 1),
		{Op: kernel.ArraySort, A: selftest.OfType(kernel.F64), M: 1, N: 1 << 20, K: 1 << 20},
	} {
		b.Run(selftest.Describe(c), func(b *testing.B) {
			_, best, err := selftest.NewCase("", selftest.Ordinary, c).Time(d)
			if err != nil {
				b.Fatal(err)
			}
			b.ReportMetric(float64(best), "ns/op")
		})
	}
}
