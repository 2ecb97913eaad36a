//go:build linux && cgo && slow

package cuda_test

import (
	"math/rand/v2"
	"slices"
	"testing"

	"idlemesh/gpu/device/cpu"
	"idlemesh/gpu/device/internal/conformance"
	"idlemesh/gpu/device/internal/ptx"
	"idlemesh/gpu/device/internal/simt"
	"idlemesh/gpu/internal/selftest"
	"idlemesh/gpu/kernel"
)

// casesFor returns the exact cases that any of some fast paths can run.
func casesFor(names ...string) []conformance.Case {
	return slices.DeleteFunc(conformance.Exact(), func(c conformance.Case) bool {
		return !slices.ContainsFunc(names, func(name string) bool { return simt.CanUse(name, c.Commands) })
	})
}

// The tensor cores have other instructions before Ampere. The reference is the plain kernels on PoCL.
//
// Slow: it interprets their conformance cases twice.
func TestEachGenerationGivesThePortableBits(t *testing.T) {
	reference := openGPU(t, healthyGPU)
	reference.UseFastKernels(false)
	integers := []string{"mma_rotated", "mma_half", "mma_i8", "mma_affine"}
	for _, format := range []string{"Q4_K", "Q6_K"} {
		integers = append(integers, "mma_batch__"+format, "mma_prefill__"+format)
	}
	floats := []string{"gemm_pipelined", "gemm_shallow", "gemm_thin", "sdpa_tiled", "expression_quads"}
	for capability, names := range map[int][]string{ptx.Turing: integers, ptx.Ampere: slices.Concat(integers, floats)} {
		b := newInterpreterFor(t, capability).open(t)
		b.UseFastKernels(true)
		for _, c := range casesFor(names...) {
			if err := c.Run(b, reference); err != nil {
				t.Errorf("sm_%d: %s: %v", capability, c.Name, err)
			}
		}
	}
}

// Slow: it interprets attention with up to 5,120 rows.
func TestFastAttentionKeepsItsBitsInGeneratedShapes(t *testing.T) {
	b, reference := newInterpreter(t).open(t), cpu.New(0)
	defer reference.Close()
	b.UseFastKernels(true)
	shapes := []selftest.SDPA{
		{Sequences: 1, Tokens: 2, Heads: 1, KVHeads: 1, Dim: 4, Rows: 5120, Dropout: 0.5},
		{Sequences: 1, Tokens: 390, Heads: 1, KVHeads: 1, Dim: 4, Rows: 401, Flags: kernel.Causal},
	}
	r := rand.New(rand.NewPCG(1, 2))
	for range 10 {
		s := selftest.SDPA{
			Sequences: 1 + r.Uint32N(2), Tokens: 1 + r.Uint32N(2<<r.IntN(8)), KVHeads: 1 + r.Uint32N(2),
			Dim: 4 + 4*r.Uint32N(1<<r.IntN(6)), Rows: 1 + r.Uint32N(2<<r.IntN(9)), Dropout: float32(r.IntN(2)) / 4,
			Flags: uint16(r.IntN(2 * kernel.HalfScores)),
		}
		s.Heads = s.KVHeads * (1 + r.Uint32N(2))
		if s.Flags&kernel.Masked == 0 {
			s.Flags &= kernel.Causal | kernel.HalfScores
		}
		shapes = append(shapes, s)
	}
	for _, s := range shapes {
		if err := conformance.Compared("", selftest.Ordinary, s.Commands()...).Run(b, reference); err != nil {
			t.Errorf("%+v: %v", s, err)
		}
	}
}
