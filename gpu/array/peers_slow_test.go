//go:build slow

package array_test

import (
	"fmt"
	"math"
	"strconv"
	"strings"
	"testing"
	"time"

	"idlemesh/gpu/array"
)

// BenchmarkPeers alternates between an operation on the native CPU device and its twin in NumPy or SciPy, and reports
// the ratio of their best times.
func BenchmarkPeers(b *testing.B) {
	rng := array.NewRandom(1)
	square := rng.As(array.Float64).Normal(2, 1024, 1024)
	b.Run("matmul", func(b *testing.B) {
		besidePeer(b, func() *array.Array { return square.At(0).MatMul(square.At(1)) }, "matmul", "float64", "1024", "1024")
	})
	for _, dtype := range []array.DType{array.Float32, array.Float64} {
		for _, shape := range [][2]int{{4096, 64}, {256, 1024}, {256, 1000}, {16, 1 << 16}, {1, 1 << 16}, {1, 1 << 22}} {
			x := rng.As(dtype).Normal(shape[:]...)
			z := array.Complex(x, rng.As(dtype).Normal(shape[:]...))
			spectrum := x.RFFT(1)
			for name, operation := range map[string]func() *array.Array{
				"fft":   func() *array.Array { return z.FFT(1) },
				"rfft":  func() *array.Array { return x.RFFT(1) },
				"irfft": func() *array.Array { return spectrum.IRFFT(1, shape[1]) },
			} {
				b.Run(fmt.Sprintf("%s/%v/%dx%d", name, dtype, shape[0], shape[1]), func(b *testing.B) {
					besidePeer(b, operation, name, dtype.String(), strconv.Itoa(shape[0]), strconv.Itoa(shape[1]))
				})
			}
		}
	}
}

func besidePeer(b *testing.B, operation func() *array.Array, peer ...string) {
	const repeats = 12 // as in peers.py
	ours, theirs := math.Inf(1), math.Inf(1)
	for b.Loop() {
		for range repeats {
			start := time.Now()
			result := operation()
			must(0, array.Eval(result))
			must(result.At(0, 0).Real().Item())
			ours = min(ours, time.Since(start).Seconds())
		}
		theirs = min(theirs, must(strconv.ParseFloat(strings.TrimSpace(python(b, "peers.py", peer...)), 64)))
	}
	b.ReportMetric(1e9*ours, "ns/op")
	b.ReportMetric(theirs/ours, "x-peer")
}
