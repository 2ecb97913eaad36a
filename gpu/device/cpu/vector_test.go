package cpu

import (
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"testing"

	"idlemesh/gpu/kernel"
)

// randomImages returns a convolution or a max pooling.
func randomImages(r *rand.Rand) kernel.Command {
	groups := 1 + r.Uint32N(2)
	c := kernel.Command{Op: kernel.Conv2D, Flags: uint16(r.IntN(4)) * kernel.FlagReLU, M: 1 + r.Uint32N(2),
		N: groups * (1 + r.Uint32N(14)), K: groups * (1 + r.Uint32N(60)), L: groups}
	if r.IntN(6) == 0 { // The threads share the packed copy of a small image with many filters.
		c.M, c.N, c.L = 1, 192+r.Uint32N(30), 1
	}
	c.C.Buffer = kernel.Buffer(r.IntN(2))
	pointwise := r.IntN(5) == 0
	for axis := range 2 {
		size, stride, dilation := 1+r.Uint32N(4), 1+r.Uint32N(2), 1+r.Uint32N(2)
		if pointwise {
			size, stride = 1, 1
		}
		span := (size-1)*dilation + 1
		in, pad := span+r.Uint32N(20), r.Uint32N(span)
		c.Params[axis], c.Params[2+axis] = in, (in+2*pad-span)/stride+1
		for i, v := range []uint32{size, stride, pad, dilation} {
			c.Params[4+i] |= v << (16 * axis)
		}
	}
	if r.IntN(3) == 0 {
		c = kernel.Command{Op: kernel.Pool2D, M: c.K, Params: c.Params}
		c.Params[8] = kernel.ReduceMax
	}
	return c
}

// words returns the sizes of a random command's four operands (Dst, A, B and C). Each size is a count of 32-bit
// words.
func words(c *kernel.Command) [4]int {
	m, n, k, l := int(c.M), int(c.N), int(c.K), int(max(c.L, 1))
	if c.Op == kernel.Attention {
		rows := int(c.Params[1])
		return [4]int{m * n * k, m * n * k, rows * l * k, rows * l * k}
	}
	switch c.Op {
	case kernel.Binary:
		return [4]int{m * n * k * l, 300*(m+n+k) + l, 300*(m+n+k) + l, 0}
	case kernel.Conv2D, kernel.Pool2D:
		w := c.Window()
		return [4]int{m * max(n, 1) * w.OutHigh * w.OutWide, m * max(k, 1) * w.High * w.Wide,
			n*k*w.Kernel[0]*w.Kernel[1] + 1, n}
	case kernel.WinogradInput, kernel.WinogradOutput:
		sizes, _ := c.Layout()
		return [4]int{int(sizes[0] / 4), int(sizes[1] / 4), 0, n}
	case kernel.LayerNorm:
		return [4]int{m * n, m * n, n, n}
	case kernel.RoPE:
		return [4]int{m * n * k, m * n * k, k / 2, 0}
	case kernel.AdamW:
		return [4]int{m * n, m * n, 0, 2 * m * n}
	case kernel.AttentionBack:
		all := m*n*k + 2*int(c.Params[1])*l*k
		return [4]int{all, all, m * n * k, 0}
	case kernel.Quantize:
		return [4]int{m * n / 32 * 9, m * n, 0, 0}
	case kernel.GemmI8:
		return [4]int{m * n, m * k / 4, n * k / 4, 0}
	case kernel.GemmQ8, kernel.GemmQ4:
		return [4]int{m * n, m * k / 32 * c.A.Type.BlockWords(), n * k / 32 * c.B.Type.BlockWords(), 0}
	}
	if c.Op != kernel.Gemm {
		return [4]int{m * n, m * n, m * n, 0}
	}
	most := max(m, n, k) + 9
	c.Params[3], c.Params[4] = uint32(most*max(m, k)), uint32(most*max(n, k))
	c.Params[5] = uint32(most * m)
	return [4]int{most * m * l, most * max(m, k) * l, most * max(n, k) * l, n}
}

// numbers returns random values of widely varying magnitude, so that additions incur rounding errors. If the boolean
// argument is true, a few values are NaN, infinite, zero or subnormal.
func numbers(r *rand.Rand, n int, special bool) []float32 {
	v, wide := make([]float32, n), 1+r.IntN(12)
	for i := range v {
		v[i] = float32(math.Ldexp(r.NormFloat64(), r.IntN(wide)))
		if special && r.IntN(200) == 0 {
			v[i] = []float32{
				float32(math.NaN()), float32(math.Inf(1)), -math.MaxFloat32, 0x1p-140, -0x1p-75, 0,
				float32(math.Copysign(0, -1)),
			}[r.IntN(7)]
		}
	}
	return v
}

// These are the instruction sets to test. Each is used only if the CPU supports it.
const (
	plainGo = iota
	avx2
	avxVNNI
	avx512
	vnni
)

// featuresUpTo returns the features of the best instruction set that the CPU supports, up to the given one.
func featuresUpTo(set int) features {
	for _, s := range supportedSets() {
		if set >= avx2 && (set >= avxVNNI || !s.avxVNNI) && (set >= avx512 || !s.avx512) && (set >= vnni || !s.vnni) {
			return s.features
		}
	}
	return features{}
}

// compute runs c on the given operands with the given instruction set, and returns the words of Dst.
func compute(t testing.TB, c kernel.Command, in [4][]float32, set int) []uint32 {
	t.Helper()
	d := newBackend(0, featuresUpTo(set))
	defer d.Close() // Large buffers are not garbage collected.
	for i, o := range []*kernel.Operand{&c.Dst, &c.A, &c.B, &c.C} {
		if i < 3 || o.Buffer != 0 {
			o.Buffer, _ = d.Alloc(uint64(4 * len(in[i])))
			copy(floats(d.bufs[o.Buffer]), in[i])
		}
	}
	if err := d.Launch(nil, []kernel.Command{c}); err != nil {
		t.Fatal(err)
	}
	return slices.Clone(d.bufs[c.Dst.Buffer])
}

// BenchmarkWeights uses weights that fit in the CPU caches, so it measures compute speed instead of memory bandwidth.
func BenchmarkWeights(b *testing.B) {
	const n, k = 1024, 2048
	for _, typ := range kernel.WeightTypes() {
		for _, m := range []int{1, 8, rowsPerPass} {
			b.Run(fmt.Sprint(typ.Format().Name, "/rows=", m), func(b *testing.B) {
				d, size := New(0), typ.Format().Size(n*k)
				c := kernel.Command{
					Op: kernel.GemmGGUF, M: uint32(m), N: n, K: k, B: kernel.Operand{Type: typ},
					Flags: uint16(pick(m < rowsPerPass && typ.Format().Group == 0, kernel.Lanes, kernel.Chain)),
				}
				for o, size := range map[*kernel.Operand]int{&c.Dst: 4 * m * n, &c.A: 4 * m * k, &c.B: size} {
					o.Buffer, _ = d.Alloc(uint64(size))
					copy(d.bufs[o.Buffer], slices.Repeat([]uint32{0x3c013c02}, size/4))
				}
				b.SetBytes(int64(size))
				for cmds := []kernel.Command{c}; b.Loop(); {
					if err := d.Launch(nil, cmds); err != nil {
						b.Fatal(err)
					}
				}
				b.ReportMetric(2e-9*n*k*float64(m*b.N)/b.Elapsed().Seconds(), "GFLOP/s")
			})
		}
	}
}
