package cpu

import (
	"math"
	"math/rand/v2"
	"runtime"
	"testing"
	"time"

	"idlemesh/gpu/kernel"
)

// BenchmarkToken measures one decode step at position 100 of a model with 15M weights.
func BenchmarkToken(b *testing.B) {
	runtime.LockOSThread()
	const dim, hidden, layers, heads, vocab, context = 288, 768, 6, 6, 32000, 256
	d := New(0)
	alloc := func(n int) kernel.Buffer {
		h, err := d.Alloc(uint64(4 * n))
		if err != nil {
			b.Fatal(err)
		}
		for i := range d.bufs[h] {
			floats(d.bufs[h])[i] = rand.Float32() - 0.5
		}
		return h
	}
	x, xb, q, k, v, h, h2 := alloc(dim), alloc(dim), alloc(dim), alloc(dim), alloc(dim), alloc(hidden), alloc(hidden)
	keys, values, logits, ids, freq := alloc(layers*context*dim), alloc(layers*context*dim), alloc(vocab),
		alloc(1), alloc(dim/heads/2)
	weights, at := alloc(dim*vocab+layers*(4*dim*dim+3*dim*hidden)), 0
	var cmds []kernel.Command
	in := func(b kernel.Buffer) kernel.Operand { return kernel.Operand{Buffer: b} }
	norm := func() {
		cmds = append(cmds, kernel.Command{Op: kernel.RMSNorm, M: 1, N: dim, Dst: in(xb), A: in(x), B: in(x)})
	}
	times := func(dst, a kernel.Buffer, n, k int, beta float32) {
		cmds = append(cmds, kernel.Command{Op: kernel.Gemm, Flags: kernel.TransB, M: 1, N: uint32(n), K: uint32(k),
			Dst: in(dst), A: in(a),
			B: kernel.Operand{Buffer: weights, Offset: uint64(4 * at)}, Params: [10]uint32{7: math.Float32bits(beta)}})
		at += n * k
	}
	for l := range layers {
		norm()
		times(q, xb, dim, dim, 0)
		times(k, xb, dim, dim, 0)
		times(v, xb, dim, dim, 0)
		for _, b := range []kernel.Buffer{q, k} {
			cmds = append(cmds, kernel.Command{
				Op: kernel.RoPE, M: 1, N: heads, K: dim / heads, Dst: in(b), A: in(b), B: in(freq),
				Params: [10]uint32{100},
			})
		}
		cache := func(b kernel.Buffer) kernel.Operand {
			return kernel.Operand{Buffer: b, Offset: uint64(4 * l * context * dim)}
		}
		cmds = append(cmds, kernel.Command{
			Op: kernel.KVAppend, M: 1, N: dim, K: context, Dst: cache(keys), A: in(k), B: in(v), C: cache(values),
			Params: [10]uint32{100},
		},
			kernel.Command{Op: kernel.Attention, Flags: kernel.Causal, M: 1, N: heads, K: dim / heads, L: heads,
				Dst: in(xb), A: in(q), B: cache(keys), C: cache(values), Params: [10]uint32{100, 101}})
		times(x, xb, dim, dim, 1)
		norm()
		times(h, xb, hidden, dim, 0)
		times(h2, xb, hidden, dim, 0)
		cmds = append(cmds, kernel.Command{Op: kernel.SwiGLU, M: 1, N: hidden, Dst: in(h), A: in(h), B: in(h2)})
		times(x, h, dim, hidden, 1)
	}
	norm()
	times(logits, xb, vocab, dim, 0)
	cmds = append(cmds, kernel.Command{Op: kernel.ArgMax, M: 1, N: vocab, Dst: in(ids), A: in(logits)})
	least := time.Hour
	for b.Loop() {
		began := time.Now()
		if err := d.Launch(nil, cmds); err != nil {
			b.Fatal(err)
		}
		least = min(least, time.Since(began))
	}
	b.ReportMetric(4e-9*float64(at)/b.Elapsed().Seconds()*float64(b.N), "GB/s")
	b.ReportMetric(float64(least.Nanoseconds())/1e3, "least-us")
}
