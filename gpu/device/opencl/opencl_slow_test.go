//go:build slow

package opencl

import (
	"testing"

	"encoding/binary"
	"errors"
	"idlemesh/gpu/device/cpu"
	"idlemesh/gpu/device/internal/conformance"
	"idlemesh/gpu/device/internal/kerneltest"
	"idlemesh/gpu/internal/selftest"
	"math"
	"math/rand/v2"

	"idlemesh/gpu/kernel"
)

// Slow: PoCL needs minutes to compile every kernel.
func TestConformance(t *testing.T) { kerneltest.Run(t, openDevice(t)) }

// Slow: PoCL compiles every exact kernel.
func TestSameBitsAsTheCPU(t *testing.T) {
	reference := cpu.New(0)
	defer reference.Close()
	kerneltest.RunExact(t, openDevice(t), reference)
}

// Slow: PoCL compiles every exact kernel.
func TestGoldenVectors(t *testing.T) {
	if err := selftest.Verify(openDevice(t)); err != nil {
		t.Error(err)
	}
}

// Slow: PoCL compiles every kernel.
func TestSplitLaunchesKeepTheirBits(t *testing.T) {
	b, reference := openDevice(t), cpu.New(0)
	defer reference.Close()
	b.plan.MaxSteps = 128
	kerneltest.RunLong(t, b, reference)
}

// run launches c on d, with the given words as operands A and B, and returns the first n words of Dst.
func run(t *testing.T, d kerneltest.Device, c kernel.Command, n int, inputs ...[]uint32) []uint32 {
	t.Helper()
	var err error
	for i, words := range append([][]uint32{make([]uint32, n)}, inputs...) {
		o := []*kernel.Operand{&c.Dst, &c.A, &c.B}[i]
		if o.Buffer, err = d.Alloc(uint64(4 * len(words))); err != nil {
			t.Fatal(err)
		}
		p, _ := binary.Append(nil, binary.LittleEndian, words)
		if err := d.Write(o.Buffer, 0, p); err != nil {
			t.Fatal(err)
		}
	}
	p, out := make([]byte, 4*n), make([]uint32, n)
	if err := errors.Join(d.Launch(nil, []kernel.Command{c}), d.Read(c.Dst.Buffer, 0, p)); err != nil {
		t.Fatal(err)
	}
	binary.Decode(p, binary.LittleEndian, out)
	return out
}

// The kernels emulate the double precision that these operations have on the CPU, and must get the same bits.
//
// Slow: PoCL compiles the kernels with emulated doubles.
func TestEmulatedDoublesMatchTheCPU(t *testing.T) {
	const n, half = 1 << 15, 32
	rng := rand.New(rand.NewPCG(1, 2))
	words := func(n int, next func(i int) uint32) (all []uint32) {
		for i := range n {
			all = append(all, next(i))
		}
		return all
	}
	anything := words(n, func(int) uint32 { return rng.Uint32() })
	copy(anything, []uint32{0, 1 << 31, 1, 0x7f800000, 0xff800000, 0x49800000, 0x49800001, 0x4f000000, 0xcf000000})
	// Range reduction cancels the most bits near a multiple of π/2.
	nearZeros := words(n, func(i int) uint32 { return math.Float32bits(float32(float64(19*i) * math.Pi / 2)) })
	normal := words(n, func(int) uint32 { return math.Float32bits(float32(3 * rng.NormFloat64())) })
	frequencies := words(half, func(i int) uint32 { return math.Float32bits(float32(math.Pow(1e6, -float64(i)/half))) })
	unary := func(f uint32) kernel.Command {
		return kernel.Command{Op: kernel.Unary, M: 1, N: n, Params: [10]uint32{f}}
	}
	cast := func(from, to kernel.DType) kernel.Command {
		return kernel.Command{Op: kernel.Cast, M: 1, N: n, A: kernel.Operand{Type: from}, Dst: kernel.Operand{Type: to}}
	}
	gpu, reference := openDevice(t), cpu.New(0)
	defer reference.Close()
	for name, tc := range map[string]struct {
		c      kernel.Command
		inputs [][]uint32
	}{
		"sin":            {unary(kernel.Sin), [][]uint32{anything}},
		"cos":            {unary(kernel.Cos), [][]uint32{anything}},
		"sin near zeros": {unary(kernel.Sin), [][]uint32{nearZeros}},
		"cos near zeros": {unary(kernel.Cos), [][]uint32{nearZeros}},
		"rope": {kernel.Command{Op: kernel.RoPE, M: n / (2 * half), N: 1, K: 2 * half, Params: [10]uint32{999_000}},
			[][]uint32{normal, frequencies}},
		"random": {kernel.Command{Op: kernel.Random, M: 1, N: n, Params: [10]uint32{4: kernel.Normal}}, nil},
		"sample": {kernel.Command{Op: kernel.Sample, M: 32, N: n / 32, Dst: kernel.Operand{Type: kernel.I32},
			Params: [10]uint32{4: math.Float32bits(1.5), 5: math.Float32bits(0.9)}}, [][]uint32{normal}},
		"f32 to i32":  {cast(kernel.F32, kernel.I32), [][]uint32{anything}},
		"f32 to i8":   {cast(kernel.F32, kernel.I8), [][]uint32{anything}},
		"i32 to f32":  {cast(kernel.I32, kernel.F32), [][]uint32{anything}},
		"i32 to bf16": {cast(kernel.I32, kernel.BF16), [][]uint32{anything}},
		"i32 to i32":  {cast(kernel.I32, kernel.I32), [][]uint32{anything}},
	} {
		t.Run(name, func(t *testing.T) {
			got, want := run(t, gpu, tc.c, n, tc.inputs...), run(t, reference, tc.c, n, tc.inputs...)
			for i := range got {
				if got[i] != want[i] {
					t.Fatalf("word %d is %#x, want %#x", i, got[i], want[i])
				}
			}
		})
	}
}

// Slow: the device sorts more rows than fit in one launch.
func TestExpertsWithManyRowsMatchTheCPU(t *testing.T) {
	reference := cpu.New(0)
	defer reference.Close()
	c := conformance.Compared("experts", selftest.Ordinary, selftest.Experts(kernel.F32, 0, 1<<14+70, 3, 2))
	if err := c.Run(openDevice(t), reference); err != nil {
		t.Error(err)
	}
}
