package simt

import (
	"math"
	"slices"
	"testing"

	"idlemesh/gpu/internal/selftest"
	"idlemesh/gpu/kernel"
)

// accept gives c the largest buffers that a command can use, and reports whether it is then a valid list.
func accept(c *kernel.Command) bool {
	sizes, types := c.Layout()
	for i, o := range operands(c) {
		if sizes[i] != 0 {
			o.Buffer, o.Type = kernel.Buffer(i+1), types[i]
		}
	}
	checker := kernel.Checker{Size: func(kernel.Buffer) uint64 { return kernel.MaxBytes }}
	_, _, err := checker.List([]kernel.Command{*c}, kernel.Reference{})
	return err == nil
}

// smallest returns a minimal valid command for each way in which an op is planned.
func smallest(op kernel.Op) (all []kernel.Command) {
	const one = 1 | 1<<16
	half := math.Float32bits(0.5)
	typed := func(t kernel.DType) kernel.Operand { return kernel.Operand{Type: t} }
	variants := []kernel.Command{{}}
	switch op {
	case kernel.Gemm, kernel.GemmFast, kernel.GemmF16:
		variants = []kernel.Command{{}, {Flags: kernel.TransB}, {M: 9}, {M: 4, K: 512}}
	case kernel.GemmGGUF:
		variants = []kernel.Command{{B: typed(kernel.Q80)}, {B: typed(kernel.Q80), Flags: kernel.Chain},
			{B: typed(kernel.F16), Flags: kernel.Lanes}, {B: typed(kernel.F16), Flags: kernel.Chain}}
	case kernel.GemmGGUFBack, kernel.GemmGrouped:
		variants[0].B = typed(kernel.Q80)
	case kernel.GemmRotated, kernel.GemmHalf:
		variants = []kernel.Command{{}, {Flags: kernel.TransA}, {B: typed(kernel.Q80)},
			{B: typed(kernel.Q80), Flags: kernel.TransB}}
	case kernel.GemmExperts:
		variants = []kernel.Command{{B: typed(kernel.Q80)}, {B: typed(kernel.F16), Flags: kernel.TransB}}
	case kernel.Conv2D, kernel.Conv2DBackData, kernel.Conv2DBackFilter, kernel.Im2col, kernel.Col2im:
		variants[0].Params = [10]uint32{1, 1, 1, 1, one, one}
	case kernel.Pool2D:
		variants[0].Params = [10]uint32{1, 1, 1, 1, one, one, 8: kernel.ReduceMax}
	case kernel.WinogradInput, kernel.WinogradOutput:
		variants[0].Params = [10]uint32{3, 3, 1, 1, 3 * one, one, 9: 1 << 28}
	case kernel.Unary, kernel.UnaryBack, kernel.Binary:
		variants[0].Params[0] = 1
	case kernel.Expression:
		variants[0].Params = kernel.Load(0, 0).Apply(kernel.Sin).Params()
	case kernel.Transpose:
		variants[0].Params[0] = 0x0123
	case kernel.Random:
		variants[0].Params[4] = kernel.Normal
	case kernel.Reduce:
		variants = []kernel.Command{{Params: [10]uint32{kernel.ReduceSum}}, {Params: [10]uint32{kernel.ReduceMax}},
			{Params: [10]uint32{kernel.ReduceProduct}}}
	case kernel.Sample:
		variants = []kernel.Command{{}, {Params: [10]uint32{4: half, 5: half}}}
	case kernel.Attention, kernel.AttentionBack, kernel.AttentionF16:
		variants = []kernel.Command{{Params: [10]uint32{1: 1}}, {K: 64, Params: [10]uint32{1: 1}},
			{Flags: kernel.Causal, K: 64, Params: [10]uint32{1: 1}}, {M: 64, K: 16, Params: [10]uint32{1: 1}}}
	case kernel.AttentionPaged:
		variants[0].Params = [10]uint32{1: 1, 5: 1}
	case kernel.AttentionPacked:
		variants = []kernel.Command{{B: typed(kernel.F16), Params: [10]uint32{1: 1, 5: 1}},
			{B: typed(kernel.F16), Params: [10]uint32{1: 1, 3: 2, 5: 1}}}
	case kernel.AttentionSinks:
		variants[0].Params = [10]uint32{1: 1, 6: 1 << 31}
	case kernel.SDPA, kernel.SDPABack:
		variants[0].Params = [10]uint32{kernel.SDPASequences: 1, kernel.SDPARows: 1, kernel.SDPATiles: 1}
	case kernel.KVPack:
		variants[0].Dst = typed(kernel.F16)
	}
	sizes := []uint32{0, 1, 2, 64}
	for _, v := range variants {
		for i := range 64 {
			c := v
			c.Op, c.M, c.N, c.K, c.L = op, max(c.M, 1), sizes[i/16], max(c.K, sizes[i/4%4]), sizes[i%4]
			if accept(&c) {
				all = append(all, c)
				break
			}
		}
	}
	return all
}

// axes lists the fields that grow together when a command doubles in one direction.
func axes(c *kernel.Command) [][]*uint32 {
	p := &c.Params
	all := [][]*uint32{{&c.M}, {&c.N}, {&c.K}, {&c.L}, {&c.N, &c.K}, {&c.N, &c.L}}
	switch c.Op {
	case kernel.Conv2D, kernel.Conv2DBackData, kernel.Conv2DBackFilter, kernel.Pool2D, kernel.Im2col, kernel.Col2im:
		return append(all, []*uint32{&p[0], &p[2]}, []*uint32{&p[0], &p[1], &p[4]})
	case kernel.Attention, kernel.AttentionBack, kernel.AttentionF16, kernel.AttentionPaged, kernel.AttentionPacked,
		kernel.AttentionSinks:
		return append(all, []*uint32{&p[1]})
	case kernel.SDPA, kernel.SDPABack:
		tiles := &p[kernel.SDPATiles]
		return append(all, []*uint32{&p[kernel.SDPARows]}, []*uint32{&c.N, tiles}, []*uint32{&p[kernel.SDPASequences], tiles})
	}
	return all
}

// grow doubles c along an axis up to the given number of times, for as long as it stays valid.
func grow(c kernel.Command, axis, times int) kernel.Command {
	for range times {
		next := c
		for _, field := range axes(&next)[axis] {
			if *field >= 1<<31 {
				return c
			}
			*field = max(1, 2**field)
		}
		if !accept(&next) {
			break
		}
		c = next
	}
	return c
}

// extremes returns valid commands that spend the cost limits on one or two axes.
func extremes(op kernel.Op) map[kernel.Command]bool {
	all := map[kernel.Command]bool{}
	for _, c := range smallest(op) {
		for i := range axes(&c) {
			for j := range axes(&c) {
				all[grow(grow(c, i, 32), j, 32)], all[grow(grow(c, i, 10), j, 32)] = true, true
			}
		}
	}
	return all
}

// longest returns the estimated steps of a plan's longest launch, and checks that the parts of each cover its grid.
func longest(t *testing.T, p *Plan) (most uint64) {
	rest := p.Launches
	for i, whole := range p.whole {
		d := p.depths[i]
		for done := uint64(0); done < whole.Groups; {
			l := rest[0]
			slices := uint64(l.Args.Slices)
			if uint64(l.Args.FirstWave)*p.waveGroups() != done || slices > 0 && l.Groups > p.waveGroups() {
				t.Fatalf("%d work-groups are followed by %+v", done, l)
			}
			most = max(most, ceilDiv(l.Groups, p.waveGroups())*(d.fixed+ceilDiv(d.sliced, max(1, slices))))
			done, rest = done+l.Groups, rest[max(1, slices*d.passes):]
		}
	}
	return most
}

// leastLaunches returns a lower bound for the launches of an unfinished plan. An estimate that is far too high would
// exhaust the host's memory with them.
func leastLaunches(p *Plan) (n uint64) {
	for i, d := range p.depths {
		n += ceilDiv(ceilDiv(p.Launches[i].Groups, p.waveGroups())*(d.fixed+d.sliced), maxSteps)
	}
	return n
}

func TestOnlyLongLaunchesAreSplit(t *testing.T) {
	for name, tc := range map[string]struct {
		c    kernel.Command
		want []string
	}{
		"prefill": {selftest.Linear(kernel.Q4K, 0, 512, 14336, 4096),
			[]string{"gemm_gguf_quantize", "mma_prefill__Q4_K"}},
		"a large matmul": {kernel.Command{Op: kernel.GemmHalf, M: 2048, N: 4096, K: 2048},
			[]string{"balance_terms", "pack_floats", "pack_floats", "drop_coarse", "list_coarse", mmaHalf, "gemm_coarse",
				"gemm_coarse", "gemm_coarse"}},
		"the gradient of 128 experts": {
			kernel.Command{Op: kernel.GemmExperts, M: 16384, N: 2048, K: 768, L: 128, B: kernel.Operand{Type: kernel.Q4K}},
			[]string{"gemm_experts_sort", "gemm_experts", "gemm_experts"}},
		"a softmax over 2^20": {kernel.Command{Op: kernel.Softmax, M: 1, N: 1 << 20}, []string{"softmax"}},
		"a softmax over 2^24": {kernel.Command{Op: kernel.Softmax, M: 1, N: 1 << 24},
			slices.Repeat([]string{"softmax"}, 6)},
		"a fill of 2 GiB": {kernel.Command{Op: kernel.Fill, M: 2, N: 1 << 28}, []string{"fill", "fill"}},
		"too deep for a fast path": {kernel.Command{Op: kernel.GemmFast, M: 99, N: 99, K: 1 << 19},
			[]string{"gemm", "gemm"}},
	} {
		accept(&tc.c)
		if got, _, _ := plan(t, true, []kernel.Command{tc.c}); !slices.Equal(got, tc.want) {
			t.Errorf("%s: got %v, want %v", name, got, tc.want)
		}
	}
}
