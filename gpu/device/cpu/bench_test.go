package cpu

import (
	"fmt"
	"math/rand/v2"
	"runtime"
	"sync"
	"testing"
	"time"

	"idlemesh/gpu/kernel"
)

func BenchmarkSgemm(b *testing.B) {
	for _, n := range []int{256, 1024, 2048} {
		for _, threads := range []int{1, 2} {
			benchCommand(b, fmt.Sprintf("n=%d/threads=%d", n, threads), threads, kernel.Command{
				Op: kernel.Gemm, M: uint32(n), N: uint32(n), K: uint32(n),
			}, 2e-9*float64(n)*float64(n)*float64(n), "GFLOP/s")
		}
	}
}

func BenchmarkGemv(b *testing.B) {
	const n, k = 4096, 4096
	for _, threads := range []int{1, 2} {
		for _, flags := range []uint16{kernel.TransB, 0} {
			name := fmt.Sprintf("%s/threads=%d", map[uint16]string{0: "rows", kernel.TransB: "columns"}[flags], threads)
			benchCommand(b, name, threads, kernel.Command{Op: kernel.Gemm, Flags: flags, M: 1, N: n, K: k},
				4e-9*n*k, "GB/s")
		}
	}
}

// BenchmarkRead measures raw memory bandwidth as a baseline for BenchmarkGemv. It scans a matrix of the same size as
// that benchmark's, reading four words from each cache line.
func BenchmarkRead(b *testing.B) {
	const words = 4096 * 4096
	for _, threads := range []int{1, 2} {
		b.Run(fmt.Sprintf("threads=%d", threads), func(b *testing.B) {
			defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(threads))
			d := New(0)
			h, _ := d.Alloc(4 * words)
			v := d.bufs[h]
			for i := range v {
				v[i] = 1
			}
			sums := make([]uint32, 2*threads*16)
			t := workerPool{running: new(sync.WaitGroup)}
			defer t.stop()
			least := time.Hour
			for b.Loop() {
				began := time.Now()
				t.run(&call{}, 2*threads, func(_ *call, i int) {
					var a, b, c, d uint32
					for part := v[i*words/(2*threads):][:words/(2*threads)]; len(part) >= 16; part = part[16:] {
						a, b, c, d = a+part[0], b+part[4], c+part[8], d+part[12]
					}
					sums[16*i] = a + b + c + d
				})
				least = min(least, time.Since(began))
			}
			b.ReportMetric(4e-9*words/least.Seconds(), "GB/s")
			b.ReportMetric(0, "ns/op")
		})
	}
}

func BenchmarkRows(b *testing.B) {
	const n = 4096
	for name, op := range map[string]kernel.Op{
		"softmax": kernel.Softmax, "rmsnorm": kernel.RMSNorm, "swiglu": kernel.SwiGLU,
	} {
		benchCommand(b, name, 1, kernel.Command{Op: op, M: 1, N: n, K: 1}, 1e-6*n, "Mwords/s")
	}
}

// benchCommand benchmarks a command with and without SIMD kernels. It reports the rate of the fastest launch, because
// other load on the machine slows down the rest.
func benchCommand(b *testing.B, name string, threads int, c kernel.Command, work float64, unit string) {
	for _, vectors := range []bool{true, false} {
		if vectors && !hasSIMD() || !vectors && threads > 1 {
			continue
		}
		b.Run(name+map[bool]string{true: "", false: "/plain"}[vectors], func(b *testing.B) {
			defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(threads))
			d, c := New(0), c
			d.simd = vectors
			r := rand.New(rand.NewPCG(1, 1))
			for i, o := range []*kernel.Operand{&c.Dst, &c.A, &c.B} {
				o.Buffer, _ = d.Alloc(uint64(4 * []uint32{c.M * c.N, c.M * max(c.K, c.N), c.K * c.N}[i]))
				for j := range d.bufs[o.Buffer] {
					floats(d.bufs[o.Buffer])[j] = r.Float32()
				}
			}
			least := time.Hour
			for b.Loop() {
				began := time.Now()
				if err := d.Launch(nil, []kernel.Command{c}); err != nil {
					b.Fatal(err)
				}
				least = min(least, time.Since(began))
			}
			b.ReportMetric(work/least.Seconds(), unit)
			b.ReportMetric(0, "ns/op")
		})
	}
}

// BenchmarkWeightsFromMemory multiplies one row by a gibibyte of quantized matrices, as decoding a token does. No cache
// holds that much, so the speed depends on the prefetches, which BenchmarkWeights does not show.
func BenchmarkWeightsFromMemory(b *testing.B) {
	const total = 1 << 30
	d := New(2 * total)
	filled := func(size int) kernel.Buffer {
		h, err := d.Alloc(uint64(size))
		if err != nil {
			b.Fatal(err)
		}
		b.Cleanup(func() { d.Free(h) })
		for i := range d.bufs[h] {
			d.bufs[h][i] = 0x3c013c02 // This word is an ordinary number as a float32 and as two float16 values.
		}
		return h
	}
	weights, x, y := filled(total), filled(4*8192), filled(4*8192)
	for _, typ := range []kernel.DType{kernel.Q4K, kernel.Q6K, kernel.Q80} {
		for _, shape := range []struct{ n, k uint32 }{{1536, 512}, {2048, 2048}, {2048, 8192}} {
			b.Run(fmt.Sprintf("%s/%dx%d", typ.Format().Name, shape.n, shape.k), func(b *testing.B) {
				size := typ.Format().Size(int(shape.n * shape.k))
				cmds := make([]kernel.Command, total/size)
				for i := range cmds {
					cmds[i] = kernel.Command{
						Op: kernel.GemmGGUF, Flags: kernel.Chain, M: 1, N: shape.n, K: shape.k,
						Dst: kernel.Operand{Buffer: y}, A: kernel.Operand{Buffer: x},
						B: kernel.Operand{Buffer: weights, Offset: uint64(i * size), Type: typ},
					}
				}
				b.SetBytes(int64(len(cmds) * size))
				for b.Loop() {
					if err := d.Launch(nil, cmds); err != nil {
						b.Fatal(err)
					}
				}
			})
		}
	}
}
