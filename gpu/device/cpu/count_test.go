package cpu

import (
	"fmt"
	"testing"

	"idlemesh/gpu/internal/selftest"
	"idlemesh/gpu/kernel"
)

// BenchmarkMatmulOnce is small enough for check-arm64.sh to trace. A case names the weights and the rows.
func BenchmarkMatmulOnce(b *testing.B) {
	for _, t := range []kernel.DType{kernel.Q4K, kernel.Q6K} {
		for _, rows := range []uint32{1, 16} {
			b.Run(fmt.Sprint(t.Format().Name, ",", rows), func(b *testing.B) {
				c := selftest.NewCase("matmul", selftest.Ordinary, selftest.Linear(t, kernel.Chain, rows, 64, 1024))
				for b.Loop() {
					// New would add the instructions of the self-test to the count.
					if _, err := c.Run(newBackend(0, featuresUpTo(vnni))); err != nil {
						b.Fatal(err)
					}
				}
			})
		}
	}
}
