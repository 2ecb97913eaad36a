package cpu

import (
	"fmt"
	"math"
	"math/rand/v2"
	"runtime"
	"slices"
	"testing"

	"idlemesh/gpu/kernel"
)

// TestVectorsMakeTheSameBits checks that the SIMD kernels and plain Go give bit-identical results for random commands
// and varying thread counts.
func TestVectorsMakeTheSameBits(t *testing.T) {
	if !hasSIMD() {
		t.Skip("no SIMD kernels are available for this CPU")
	}
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(0))
	for name, draw := range map[string]func(r *rand.Rand) kernel.Command{
		"gemm": func(r *rand.Rand) kernel.Command { return randomGemm(r, 70) },
		"gemv": func(r *rand.Rand) kernel.Command { return randomGemm(r, 1) },
		"rows": randomRows, "binary": randomBinary, "unary": randomUnary, "images": randomImages,
		"winograd": randomWinograd,
		"training": func(r *rand.Rand) kernel.Command {
			if r.IntN(2) == 0 {
				c := kernel.Command{Op: kernel.AdamW, M: 1 + r.Uint32N(3), N: 1 + r.Uint32N(100)}
				c.C.Buffer = 4
				for i := range 7 {
					c.Params[i] = math.Float32bits(0.1 + 0.8*r.Float32())
				}
				return c
			}
			c := kernel.Command{
				Op: kernel.AttentionBack, Flags: kernel.Causal, M: 1 + r.Uint32N(4), N: 4, K: 1 + r.Uint32N(40), L: 2,
			}
			c.Params[0] = r.Uint32N(30)
			c.Params[1] = c.Params[0] + c.M + r.Uint32N(2)
			return c
		},
		"bytes": func(r *rand.Rand) kernel.Command {
			c := kernel.Command{M: 1 + r.Uint32N(3), N: 1 + r.Uint32N(90), K: 32 * (1 + r.Uint32N(40))}
			switch r.IntN(4) {
			case 3:
				c = kernel.Command{Op: kernel.Quantize, M: c.M, N: c.K, Dst: kernel.Operand{Type: kernel.Q8}}
			case 0:
				c.Op, c.A.Type, c.B.Type = kernel.GemmQ8, kernel.Q8, kernel.Q8
			case 1:
				c.Op, c.A.Type, c.B.Type = kernel.GemmQ4, kernel.Q8, kernel.Q4
			case 2:
				c.Op, c.A.Type, c.B.Type, c.K = kernel.GemmI8, kernel.I8, kernel.I8, 4*(1+r.Uint32N(100))
			}
			return c
		},
		"rope": func(r *rand.Rand) kernel.Command {
			return kernel.Command{
				Op: kernel.RoPE, Flags: uint16(r.IntN(4)), M: 2, N: 3, K: 2 + 2*r.Uint32N(150),
				Params: [10]uint32{r.Uint32N(50)},
			}
		},
		"attention": func(r *rand.Rand) kernel.Command {
			c := kernel.Command{Op: kernel.Attention, M: 1 + r.Uint32N(3), N: 4, K: 1 + r.Uint32N(80), L: 2}
			c.Flags = kernel.Causal * uint16(r.IntN(2))
			c.Params[0] = r.Uint32N(r.Uint32N(500) + 1)
			c.Params[1] = c.Params[0] + c.M
			c.C.Buffer = 4
			return c
		},
	} {
		t.Run(name, func(t *testing.T) {
			r := rand.New(rand.NewPCG(7, uint64(len(name))))
			for i := range 60 {
				c := draw(r)
				special := i%5 == 0
				in := [4][]float32{}
				for j, n := range words(&c) {
					in[j] = numbers(r, n, special)
				}
				want := compute(t, c, in, plainGo)
				runtime.GOMAXPROCS(1 + r.IntN(3))
				for set := avx2; set <= vnni; set++ {
					got, at := compute(t, c, in, set), 0
					if slices.Equal(got, want) {
						continue
					}
					for got[at] == want[at] {
						at++
					}
					t.Fatalf("case %d, %+v, instruction set %d: word %d is %#x, want %#x",
						i, c, set, at, got[at], want[at])
				}
			}
		})
	}
}

func randomGemm(r *rand.Rand, rows int) kernel.Command {
	size := func(most int) uint32 { return uint32(1 + r.IntN(1+r.IntN(most))) }
	c := kernel.Command{Op: kernel.Gemm, M: size(rows), N: size(150), K: size(900), L: size(3)}
	switch {
	case rows > 1 && r.IntN(20) == 0:
		c.M = 400
	case rows == 1 && r.IntN(3) == 0:
		c.N = 250 + size(300)
	case rows == 1 && r.IntN(2) == 0: // Columns that are whole pages apart exercise the staggered GEMV cursors.
		c.K = 512 * (1 + r.Uint32N(3))
	}
	c.Flags = uint16(r.IntN(4))
	if r.IntN(3) == 0 {
		c.Flags |= []uint16{kernel.ReLU, kernel.GELU, kernel.SiLU}[r.IntN(3)]
	}
	if r.IntN(3) == 0 {
		c.C.Buffer = 4
	}
	if r.IntN(3) == 0 {
		c.Params[6] = math.Float32bits(0.7)
	}
	if r.IntN(3) == 0 {
		c.Params[7] = math.Float32bits(-1.3)
	}
	if r.IntN(3) == 0 {
		for i := range 3 {
			c.Params[i] = max(c.M, c.N, c.K) + uint32(r.IntN(9))
		}
	}
	return c
}

func randomRows(r *rand.Rand) kernel.Command {
	c := kernel.Command{
		Op: []kernel.Op{kernel.RMSNorm, kernel.Softmax, kernel.SwiGLU, kernel.LayerNorm, kernel.LogSoftmax,
			kernel.Unary, kernel.ArgMax}[r.IntN(7)], M: 1 + r.Uint32N(3), N: 1 + r.Uint32N(600),
	}
	if r.IntN(4) == 0 {
		c.N = 1 + r.Uint32N(70)
	}
	if c.Op == kernel.LayerNorm {
		c.C.Buffer = kernel.Buffer(r.IntN(4))
	}
	if c.Op == kernel.Unary {
		c.Params[0] = []uint32{kernel.Exp, kernel.Sigmoid, kernel.Rectify, kernel.SwishOf, kernel.GELUOf}[r.IntN(5)]
	}
	return c
}

func randomBinary(r *rand.Rand) kernel.Command {
	c := kernel.Command{Op: kernel.Binary, M: 2, N: 1 + r.Uint32N(3), K: 1 + r.Uint32N(40), L: 1 + r.Uint32N(200)}
	c.Params[0] = kernel.Plus + r.Uint32N(kernel.PReLU)
	for i := 1; i <= 8; i++ {
		c.Params[i] = r.Uint32N(uint32(pick(i%4 == 0, 2, 300)))
	}
	return c
}

func randomUnary(r *rand.Rand) kernel.Command {
	c := kernel.Command{Op: kernel.Unary, M: 10, N: 1 + r.Uint32N(600)}
	c.Params[0] = []uint32{kernel.Erf, kernel.HardSigmoid, kernel.Clip}[r.IntN(3)]
	for i := range 2 {
		c.Params[1+i] = math.Float32bits([]float32{-1.5, 0, 0.5, 6}[r.IntN(4)])
	}
	return c
}

// randomImages returns a convolution or a max pooling.
func randomImages(r *rand.Rand) kernel.Command {
	groups := 1 + r.Uint32N(2)
	c := kernel.Command{Op: kernel.Conv2D, Flags: uint16(r.IntN(4)) * kernel.ReLU, M: 1 + r.Uint32N(2),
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
		c.Params[8] = kernel.MaxOf
	}
	return c
}

// randomWinograd returns either transform, for some of the tiles of its images.
func randomWinograd(r *rand.Rand) kernel.Command {
	c := kernel.Command{Op: kernel.WinogradInput, M: 1 + r.Uint32N(3), N: 1 + r.Uint32N(20)}
	if r.IntN(2) == 0 {
		c.Op, c.Flags, c.C.Buffer = kernel.WinogradOutput, uint16(r.IntN(2))*kernel.ReLU, kernel.Buffer(r.IntN(2))
	}
	c.Params[4], c.Params[5] = 3|3<<16, 1|1<<16
	for axis := range 2 {
		in, pad := 3+r.Uint32N(uint32(pick(r.IntN(4) == 0, 120, 30))), r.Uint32N(3)
		c.Params[axis], c.Params[2+axis] = in, in+pad+r.Uint32N(3)-2
		c.Params[6] |= pad << (16 * axis)
	}
	rows, columns := c.Window().Tiles()
	tiles := c.M * uint32(rows*columns)
	c.Params[8] = r.Uint32N(1 + tiles/4)
	c.L = tiles - c.Params[8] - r.Uint32N(1+tiles/4)
	c.Params[9] = c.N*c.L + r.Uint32N(3)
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
	avx512
	vnni
)

// compute runs c on the given operands with the given instruction set, and returns the words of Dst.
func compute(t testing.TB, c kernel.Command, in [4][]float32, set int) []uint32 {
	t.Helper()
	d := New(0)
	defer d.Close() // Large buffers are not garbage collected.
	d.simd, d.avx512, d.vnni = d.simd && set >= avx2, d.avx512 && set >= avx512, d.vnni && set >= vnni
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

// TestWeightsMakeTheSameBits compares the SIMD kernels with plain Go for every weight type. Some blocks hold the
// largest integers, to catch accumulator overflow, and some have NaN scales.
func TestWeightsMakeTheSameBits(t *testing.T) {
	if !hasSIMD() {
		t.Skip("no SIMD kernels are available for this CPU")
	}
	r := rand.New(rand.NewPCG(8, 9))
	for _, typ := range kernel.WeightTypes() {
		for i := range 60 {
			f := typ.Format()
			m, n, k := []int{1, 4, 7, 26}[i%4], pick(i%11 == 0, 1, 32)+r.IntN(pick(i == 6 || i == 8, 1500, 35)),
				f.Elements*(1+r.IntN(6))
			if i == 10 || i == 14 || i == 19 { // K is large enough that A is packed in several tasks.
				n, k = 33, 2048+max(64, f.Elements)
			}
			c := kernel.Command{
				Op: kernel.GemmGGUF, M: uint32(m), N: uint32(n), K: uint32(k), B: kernel.Operand{Type: typ},
			}
			c.Flags = []uint16{0, kernel.Lanes, kernel.Chain}[i%3]
			in := [4][]float32{make([]float32, m*n), numbers(r, m*k, i%7 == 0), make([]float32, (f.Size(n*k)+3)/4)}
			for j := range in[2] {
				bitsOf(in[2])[j] = []uint32{
					r.Uint32(), r.Uint32() & 0xbfffbfff, 0xbfffbfff, r.Uint32() & 0xfbfffbff, 0x80808080,
				}[i%5]
			}
			if i%5 == 2 || i%10 == 4 {
				in[1] = slices.Repeat([]float32{-1}, m*k)
			}
			want := compute(t, c, in, plainGo)
			for set := avx2; set <= vnni; set++ {
				if !slices.Equal(compute(t, c, in, set), want) {
					t.Errorf("%s, case %d, %d×%d×%d, instruction set %d: result differs from plain Go",
						f.Name, i, m, n, k, set)
				}
			}
		}
	}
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
