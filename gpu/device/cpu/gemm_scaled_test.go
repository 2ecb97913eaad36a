package cpu

import (
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"testing"

	"idlemesh/gpu/kernel"
)

func scaledInputs(r *rand.Rand, c kernel.Command, special bool) (in [4][]float32) {
	sizes, _ := c.Layout()
	for i, size := range sizes {
		in[i] = numbers(r, int(size/4), special)
	}
	if c.B.Type != kernel.F32 { // Each half of a word may be a scale, which should be finite.
		for i := range in[2] {
			bitsOf(in[2])[i] &^= 0x40004000
		}
	}
	return in
}

func TestScaledProductsHaveTheSameBitsWithEveryInstructionSet(t *testing.T) {
	r := rand.New(rand.NewPCG(3, 4))
	for i := range 120 {
		c := kernel.Command{Op: pick(i < 60, kernel.GemmRotated, kernel.GemmHalf), Flags: uint16(i % 16),
			M: 1 + r.Uint32N(70), N: 1 + r.Uint32N(70), K: 1 + r.Uint32N(pick[uint32](i%7 == 0, 3000, 300)),
			C: kernel.Operand{Buffer: kernel.Buffer(r.IntN(2))}}
		if i%3 == 0 {
			c.B.Type = []kernel.DType{kernel.Q80, kernel.BF16, kernel.F16}[r.IntN(3)]
			c.N, c.K = c.N/32*32+32, c.K/32*32+32
		}
		in := scaledInputs(r, c, i%5 == 0)
		want := compute(t, c, in, plainGo)
		for set := avx2; set <= vnni; set++ {
			if !slices.Equal(compute(t, c, in, set), want) {
				t.Fatalf("instruction set %d differs from plain Go for %+v", set, c)
			}
		}
	}
}

// The largest integers come from blocks that the rotation makes flat, or turns into a single element.
func TestRotatedProductsOfExtremeBlocksAreNearlyExact(t *testing.T) {
	const size = kernel.RotatedBlock
	var lines []float32
	for i := range size {
		var impulse [size]float32
		impulse[i] = 1
		lines = append(lines, impulse[:]...)
	}
	for i := range size { // These are the rows of the rotation.
		for e := range size {
			impulse := [size]float32(lines[e*size:])
			hadamard(&impulse)
			lines = append(lines, impulse[i]/8)
		}
	}
	c := kernel.Command{Op: kernel.GemmRotated, Flags: kernel.TransB | kernel.Unguarded, M: 2 * size, N: 2 * size, K: size}
	in := [4][]float32{make([]float32, 4*size*size), lines, lines}
	got := floats(compute(t, c, in, vnni))
	c.Op, c.Flags = kernel.Gemm, kernel.TransB
	for i, want := range floats(compute(t, c, in, vnni)) {
		if math.Abs(float64(got[i]-want)) > 0.01 {
			t.Fatalf("element %d is %v, want %v", i, got[i], want)
		}
	}
}

// A mean or an outlier would cost most of the eight bits without the signs or the rotation.
func TestRotatedProductsAreCloseToFloat32(t *testing.T) {
	const n, k = 256, 256
	r := rand.New(rand.NewPCG(5, 6))
	for name, change := range map[string]func(i int) float32{
		"plain":   func(int) float32 { return 0 },
		"mean":    func(int) float32 { return 30 },
		"outlier": func(i int) float32 { return float32(pick(i%kernel.RotatedBlock == 7, 100, 0)) },
	} {
		in := [4][]float32{make([]float32, n*n), make([]float32, n*k), make([]float32, n*k)}
		for i := range n * k {
			in[1][i], in[2][i] = float32(r.NormFloat64())+change(i), float32(r.NormFloat64())
		}
		c := kernel.Command{Op: kernel.GemmRotated, Flags: kernel.TransB, M: n, N: n, K: k}
		got := floats(compute(t, c, in, vnni))
		c.Op = kernel.Gemm
		var wrong, all float64
		for i, want := range floats(compute(t, c, in, vnni)) {
			wrong, all = wrong+math.Pow(float64(got[i]-want), 2), all+math.Pow(float64(want), 2)
		}
		if relative := math.Sqrt(wrong / all); relative > 0.012 {
			t.Errorf("%s: the relative error is %.4f", name, relative)
		}
	}
}

// At the greatest depth, each pass has the fewest lines.
func TestRotatedProductInPassesEqualsItsParts(t *testing.T) {
	const m, n, k = stagedColumns + 1, 2, kernel.MaxRotatedDepth
	if !hasSIMD() {
		t.Skip("this takes too long in plain Go")
	}
	many, few := make([]float32, m*k), numbers(rand.New(rand.NewPCG(7, 8)), n*k, false)
	copy(many[(m-1)*k:], few)
	c := kernel.Command{Op: kernel.GemmRotated, Flags: kernel.TransB | kernel.Unguarded, M: 1, N: 1, K: k}
	want := compute(t, c, [4][]float32{{0}, few, few}, vnni)[0]
	c.M, c.N = m, n
	ofRows := compute(t, c, [4][]float32{make([]float32, m*n), many, few}, vnni)[(m-1)*n]
	c.M, c.N = n, m
	ofColumns := compute(t, c, [4][]float32{make([]float32, m*n), few, many}, vnni)[m-1]
	if ofRows != want || ofColumns != want {
		t.Errorf("the last row gives %#x and the last column %#x, want %#x", ofRows, ofColumns, want)
	}
}

// BenchmarkLinear compares int8 and 16 bits with float32 for the three products of a layer with 1,024 tokens.
func BenchmarkLinear(b *testing.B) {
	const tokens, inputs, outputs = 1024, 768, 3072
	for _, c := range []kernel.Command{
		{Flags: kernel.TransB, M: tokens, N: outputs, K: inputs},
		{M: tokens, N: inputs, K: outputs},
		{Flags: kernel.TransA, M: outputs, N: inputs, K: tokens},
	} {
		for _, c.Op = range []kernel.Op{kernel.Gemm, kernel.GemmRotated, kernel.GemmHalf} {
			name := fmt.Sprintf("%s/flags=%d", kernel.Find(c.Op).Name, c.Flags)
			benchCommand(b, name, 2, c, 2e-9*tokens*inputs*outputs, "GFLOP/s")
		}
	}
}
