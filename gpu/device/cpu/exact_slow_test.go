//go:build slow

package cpu

import (
	"fmt"
	"testing"

	"idlemesh/gpu/kernel"
)

// TestGemmMatchesSpecifiedSummationOrder compares the optimized GEMM bit for bit with the definition in kernel.Specs.
// The shapes are not multiples of the tile and block sizes.
//
// Slow: It repeats many matmuls in plain Go.
func TestGemmMatchesSpecifiedSummationOrder(t *testing.T) {
	for _, s := range [][3]int{
		{1, 1, 1}, {1, 6, 385}, {1, 70, 1200}, {2, 5, 383}, {7, 9, 768}, {65, 13, 100}, {130, 20, 50},
	} {
		for flags := range uint16(4) {
			t.Run(fmt.Sprint(s, flags), func(t *testing.T) {
				m, n, k := s[0], s[1], s[2]
				a, b := inexact(1, m*k), inexact(2, k*n)
				ta, tb := flags&kernel.TransA != 0, flags&kernel.TransB != 0
				got := multiply(t, m, n, k, flags, a, b)
				for i := range m {
					for j := range n {
						var sum, part float32
						for p := range k {
							x, y := a[pick(ta, p*m+i, i*k+p)], b[pick(tb, j*k+p, p*n+j)]
							part = exact(x, y, part)
							if p%384 == 383 || p == k-1 {
								sum, part = sum+part, 0
							}
						}
						if got[i*n+j] != sum {
							t.Fatalf("element %d, %d is %x, want %x", i, j, got[i*n+j], sum)
						}
					}
				}
			})
		}
	}
}
