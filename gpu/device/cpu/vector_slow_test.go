//go:build slow

package cpu

import (
	"math"
	"math/rand/v2"
	"runtime"
	"slices"
	"testing"

	"idlemesh/gpu/kernel"
)

// TestVectorsMakeTheSameBits checks that the SIMD kernels and plain Go give bit-identical results for random commands
// and varying thread counts.
//
// Slow: This campaign runs each random command in plain Go too.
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
		c.Flags |= []uint16{kernel.FlagReLU, kernel.FlagGELU, kernel.FlagSiLU}[r.IntN(3)]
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

// randomWinograd returns either transform, for some of the tiles of its images.
func randomWinograd(r *rand.Rand) kernel.Command {
	c := kernel.Command{Op: kernel.WinogradInput, M: 1 + r.Uint32N(3), N: 1 + r.Uint32N(20)}
	if r.IntN(2) == 0 {
		c.Op, c.Flags, c.C.Buffer = kernel.WinogradOutput, uint16(r.IntN(2))*kernel.FlagReLU, kernel.Buffer(r.IntN(2))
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

// TestWeightsMakeTheSameBits compares the SIMD kernels with plain Go for every weight type. Some blocks hold the
// largest integers, to catch accumulator overflow, and some have NaN scales.
//
// Slow: This campaign multiplies by every weight type in plain Go too.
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
