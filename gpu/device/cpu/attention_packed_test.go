package cpu

import (
	"math/rand/v2"
	"runtime"
	"testing"

	"idlemesh/gpu/internal/selftest"
	"idlemesh/gpu/kernel"
)

func TestPackedAttentionMakesTheSameBits(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(0))
	plain, fast, r := New(0), New(0), rand.New(rand.NewPCG(1, 2))
	plain.simd = false
	for i := range 60 {
		tokens, kvHeads := 1+r.Uint32N(1+r.Uint32N(30)), 1+r.Uint32N(2)
		c := selftest.PackedAttention([]kernel.DType{kernel.F16, kernel.Q80}[i%2], tokens, kvHeads*(1+r.Uint32N(7)),
			kvHeads, 32*(1+r.Uint32N(2)), tokens+r.Uint32N(1+r.Uint32N(900)))
		if i%3 == 0 {
			c.Params[3] = 1 + r.Uint32N(1+r.Uint32N(500))
		}
		test := selftest.NewCase("attention", selftest.Values(r.IntN(4)), c)
		want, err := test.Run(plain)
		if err != nil {
			t.Fatal(err)
		}
		runtime.GOMAXPROCS(1 + r.IntN(3))
		got, err := test.Run(fast)
		if err == nil {
			err = selftest.Compare(got, want, 0)
		}
		if err != nil {
			t.Fatalf("%+v: %v", c, err)
		}
	}
}

// BenchmarkLongAttention measures one layer of SmolLM2-135M at the end of 8,192 tokens.
func BenchmarkLongAttention(b *testing.B) {
	const heads, kvHeads, dim, rows = 9, 3, 64, 8192
	for name, t := range map[string]kernel.DType{"f32": kernel.F32, "f16": kernel.F16, "q8_0": kernel.Q80} {
		for phase, tokens := range map[string]uint32{"decode": 1, "prefill": 256} {
			b.Run(name+"/"+phase, func(b *testing.B) {
				d, c := New(0), selftest.PackedAttention(t, tokens, heads, kvHeads, dim, rows)
				defer d.Close()
				c.Params[5] = rows / kernel.PageRows
				if t == kernel.F32 {
					c.Op = kernel.AttentionPaged
				}
				sizes, _ := c.Layout()
				for i, o := range []*kernel.Operand{&c.Dst, &c.A, &c.B, &c.C} {
					o.Buffer, _ = d.Alloc(sizes[i])
					clear(d.bufs[o.Buffer])
				}
				for i := range d.bufs[c.C.Buffer] {
					d.bufs[c.C.Buffer][i] = uint32(i)
				}
				for b.Loop() {
					d.Launch(nil, []kernel.Command{c, c, c, c})
				}
				b.ReportMetric(float64(b.N)*4*float64(tokens)*heads*4*dim*rows/float64(b.Elapsed()), "GFLOP/s")
			})
		}
	}
}
