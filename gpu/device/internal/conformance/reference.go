package conformance

import (
	"encoding/binary"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"

	"idlemesh/gpu/kernel"
)

// Reference returns cases that check every kernel against its float64 reference, over many shapes and special values.
// Copied or selected values must match bit for bit. Computed values must be within 2^-18 times the sum of the
// magnitudes of their terms.
func Reference() (cases []Case) {
	all := slices.Concat(gemmCases(), rows(), elements(), sequences(), samplingCases(), memory(),
		quantizedCases(), affineCases(), weights(), packedCases(), expertCases(), expressions(), unfoldings(),
		sinkCases(), recurrentCases(), scaledCases(kernel.GemmRotated), scaledCases(kernel.GemmHalf),
		sdpaCases(), rotaryCases(),
		functions(), broadcasts(), reductions(), layouts(), images(), winograds(), norms(), training(), optimizers())
	for _, tr := range append(all, relaxed(all)...) {
		cases = append(cases, Case{
			Name: kernel.Find(tr.c.Op).Name + "/" + tr.name, Commands: []kernel.Command{tr.c},
			run: func(d, _ Device) error { return tr.run(d) },
		})
	}
	return cases
}

// relaxed repeats some cases of the exact kernels with the relaxed ones, which every backend runs as those.
func relaxed(exact []testCase) (all []testCase) {
	forms := map[kernel.Op][]kernel.Op{
		kernel.Gemm: {kernel.GemmFast, kernel.GemmF16}, kernel.Attention: {kernel.AttentionF16},
		kernel.AttentionPaged: {kernel.AttentionF16},
	}
	for i := 0; i < len(exact); i += 4 {
		tr := exact[i]
		for _, tr.c.Op = range forms[tr.c.Op] {
			all = append(all, tr)
		}
	}
	return all
}

// A testCase is one command, its input and the expected results. The input is the initial contents of the operands
// Dst, A, B and C, with nil for an unused operand.
type testCase struct {
	name string
	c    kernel.Command
	in   [4][]uint32
	// testCase.want holds the expected values of Dst, which are compared with a tolerance. testCase.bits holds the
	// expected contents of any operands that must match exactly.
	want []approx
	bits [4][]uint32
	// testCase.state holds the expected values of C, compared with a tolerance, for a kernel that updates C.
	state []approx
}

// An approx is an expected result. It holds the reference value and the sum of the magnitudes of the terms that
// produced it. The tolerance is proportional to that sum.
type approx struct{ v, size float64 }

const (
	guard     = 16 // canary words before and after each operand
	guardWord = 0xdeadbeef
	tolerance = 0x1p-18
)

// run runs the case's command on d, and checks the final contents of every operand, including that the inputs are
// unchanged.
func (tr testCase) run(d Device) error {
	size := map[kernel.Buffer]uint64{}
	ops := [4]*kernel.Operand{&tr.c.Dst, &tr.c.A, &tr.c.B, &tr.c.C}
	for i, words := range tr.in {
		if words == nil {
			continue
		}
		data := guarded(words)
		b, err := d.Alloc(uint64(len(data)))
		if err != nil {
			return err
		}
		defer d.Free(b)
		if err := d.Write(b, 0, data); err != nil {
			return err
		}
		ops[i].Buffer, ops[i].Offset = b, 4*guard
		size[b] = uint64(len(data))
	}
	if _, err := kernel.Check(&tr.c, func(b kernel.Buffer) uint64 { return size[b] }); err != nil {
		return err
	}
	if err := d.Launch(nil, []kernel.Command{tr.c}); err != nil {
		return err
	}
	for i, words := range tr.in {
		if words == nil {
			continue
		}
		got, err := fetch(d, ops[i].Buffer, len(words))
		if err == nil {
			err = tr.checkOperand(i, got)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// checkOperand compares the final contents of the operand with index i with what the case expects.
func (tr testCase) checkOperand(i int, got []uint32) error {
	switch {
	case i == 0 && tr.want != nil:
		return compare(got, tr.want)
	case i == 3 && tr.state != nil:
		return compare(got, tr.state)
	case tr.bits[i] != nil:
		return same("operand "+"DABC"[i:i+1], got, tr.bits[i])
	}
	return same("input "+"DABC"[i:i+1], got, tr.in[i])
}

// guarded returns the bytes of an operand between its canary words.
func guarded(words []uint32) []byte {
	canary := slices.Repeat([]uint32{guardWord}, guard)
	p, _ := binary.Append(nil, binary.LittleEndian, slices.Concat(canary, words, canary))
	return p
}

// fetch reads an operand of n words, and checks its canary words.
func fetch(d Device, b kernel.Buffer, n int) ([]uint32, error) {
	p, all := make([]byte, 4*(n+2*guard)), make([]uint32, n+2*guard)
	if err := d.Read(b, 0, p); err != nil {
		return nil, err
	}
	binary.Decode(p, binary.LittleEndian, all)
	for i, w := range all {
		if (i < guard || i >= guard+n) && w != guardWord {
			return nil, wrong("out-of-bounds write at word %d of the operand", i-guard)
		}
	}
	return all[guard : guard+n], nil
}

// compare returns an error for the first float32 in got that is not within the tolerance of its expected value. An
// infinity must match exactly, and a NaN must have the canonical bits.
func compare(got []uint32, want []approx) error {
	for i, w := range want {
		g := float64(math.Float32frombits(got[i]))
		switch {
		case math.IsNaN(w.v):
			if got[i] != 0x7fc00000 {
				return wrong("element %d is %v (%#x), want the NaN 0x7fc00000", i, g, got[i])
			}
		case math.IsInf(float64(float32(w.v)), 0):
			if g != float64(float32(w.v)) {
				return wrong("element %d is %v, want %v", i, g, w.v)
			}
		case !(math.Abs(g-w.v) <= tolerance*w.size+0x1p-140):
			return wrong("element %d is %v, want %v ± %v", i, g, w.v, tolerance*w.size)
		}
	}
	return nil
}

func same(what string, got, want []uint32) error {
	for i := range want {
		if got[i] != want[i] {
			return wrong("%s: word %d is %#x, want %#x", what, i, got[i], want[i])
		}
	}
	return nil
}

func wrong(format string, a ...any) error {
	return fmt.Errorf("%w: %s", ErrWrong, fmt.Sprintf(format, a...))
}

// numbers returns n normally distributed float32 values. Equal seeds give equal values.
func numbers(seed uint64, n int) []float64 {
	r := rand.New(rand.NewPCG(seed, 7))
	v := make([]float64, n)
	for i := range v {
		v[i] = float64(float32(r.NormFloat64()))
	}
	return v
}

func words(v []float64) []uint32 {
	w := make([]uint32, len(v))
	for i, x := range v {
		w[i] = math.Float32bits(float32(x))
	}
	return w
}

func indices(v []int) []uint32 {
	w := make([]uint32, len(v))
	for i, x := range v {
		w[i] = uint32(int32(x))
	}
	return w
}

// special returns random test values that begin with the edge cases: NaN, infinities, zeros, subnormals and the
// largest float32.
func special(seed uint64, n int) []float64 {
	v := numbers(seed, n)
	copy(v, []float64{
		math.NaN(), math.Inf(1), math.Inf(-1), 0, math.Copysign(0, -1), 0x1p-149, -0x1p-130, math.MaxFloat32,
	})
	return v
}

func f32(v float64) uint32 { return math.Float32bits(float32(v)) }

func sigmoid(x float64) float64 { return 1 / (1 + math.Exp(-x)) }
