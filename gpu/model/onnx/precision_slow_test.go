//go:build slow

package onnx_test

import (
	"bytes"
	"testing"
)

// A CPU divides each of these products along its longest side, and a GPU does not.
//
// Slow: each product has 17 GFLOP.
func TestInt8HasTheSameBitsHoweverAProductIsDivided(t *testing.T) {
	const long, short = 8320, 1024
	for _, s := range [][3]int{{long, short, short}, {short, long, short}, {short, short, long}} {
		g := floatGraph("y = Gemm x w b", random("w", s[2], s[1]), random("b", s[1]))
		x := random("x", s[0], s[2])
		want, cpu := runFor(t, inInt8("cpu"), g, x)
		got, gpu := runFor(t, inInt8("cuda"), g, x)
		if !bytes.Equal(got.Data, want.Data) || len(cpu.commands) != 2 || len(gpu.commands) != 1 {
			t.Errorf("%v: the results of %q and %q differ", s, cpu.kernels(), gpu.kernels())
		}
	}
}
