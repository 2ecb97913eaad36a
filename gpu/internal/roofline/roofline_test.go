package roofline

import (
	"bytes"
	"encoding/binary"
	"math"
	"slices"
	"strings"
	"testing"

	"idlemesh/gpu/internal/selftest"
	"idlemesh/gpu/internal/simt"
	"idlemesh/gpu/kernel"
)

// logOf returns the log of one unit in which the planner's launches for an unbatched command run with all fast kernels.
func logOf(t *testing.T, c kernel.Command) (log []byte) {
	var names []string
	p := simt.Plan{GroupSize: simt.LargeGroup, Fast: map[string]bool{}, Function: func(name string) (uint64, error) {
		names = append(names, name)
		return uint64(len(names)), nil
	}}
	for _, name := range simt.FastNames() {
		p.Fast[name] = true
	}
	p.Add(&c, [4]uint64{1 << 32, 2 << 32, 3 << 32})
	p.Finish(p.ScratchSize(0))
	var records []record
	for _, l := range p.Launches {
		r := record{Groups: l.Groups, Addrs: [4]uint64(l.Addrs[:4]), Args: l.Args}
		copy(r.Kernel[:], names[l.Function-1])
		records = append(records, r)
	}
	log, err := binary.Append(nil, binary.LittleEndian, append(records, record{}))
	if err != nil || p.Err != nil {
		t.Fatal(err, p.Err)
	}
	return log
}

func estimateOf(t *testing.T, c kernel.Command) Step {
	launches, err := TypicalStep(bytes.NewReader(bytes.Repeat(logOf(t, c), 2)))
	if err != nil {
		t.Fatal(err)
	}
	return Estimate(launches)
}

func TestEstimateAddsTheLimitOfEachLaunch(t *testing.T) {
	const m, n, k, elements = 2048, 4096, 4096, 1 << 29
	const scores = 8 * 512 * 513 / 2
	rates := Rates()
	for name, tc := range map[string]struct {
		c    kernel.Command
		want float64
	}{
		"a sum in two launches": {kernel.Command{Op: kernel.Add, M: 2, N: elements / 2},
			3*4*elements/Bandwidth + 2*LaunchSeconds},
		"an int8 matmul": {selftest.Rotated(kernel.Q80, kernel.TransB, m, n, k),
			(4*m*k+n*k*34/32)/Bandwidth + m*n*k/rates["mma_rotated"] + 3*LaunchSeconds},
		"a single tile": {kernel.Command{Op: kernel.Gemm, M: 33, N: 33, K: 1000},
			SMs*64*64*1000/rates["gemm"] + LaunchSeconds},
		"a maximum in two kernels": {
			kernel.Command{Op: kernel.Reduce, M: 1, N: 1 << 20, K: 1, Params: [10]uint32{kernel.ReduceMax}},
			4*(1<<20+1)/Bandwidth + 2*LaunchSeconds},
		"the gradient of attention": {selftest.Attention(kernel.AttentionBack, 512, 8, 2, 128, 512),
			scores*(2*128/rates["attention_back_scores"]+kernel.ExpFLOP/peakFLOPS+3*128/rates["attention_back_tiled"]) +
				3*LaunchSeconds},
	} {
		if step := estimateOf(t, tc.c); !(math.Abs(step.Seconds()/tc.want-1) < 1e-9) {
			t.Errorf("%s: got %g s, want %g\n%s", name, step.Seconds(), tc.want, step.Report(1))
		}
	}
}

func TestReportListsTheTenMostExpensiveKernels(t *testing.T) {
	var launches []Launch
	for i, name := range strings.Split("abcdefghijkl", "") {
		launches = append(launches, slices.Repeat([]Launch{{Kernel: name}}, i+1)...)
	}
	lines := strings.Split(strings.TrimSpace(Estimate(launches).Report(234)), "\n")
	if !strings.Contains(lines[0], "upper limit on an RTX 4090: 1000000 tokens/s") || len(lines) != 12 ||
		lines[2][0] != 'l' || lines[11][0] != 'c' {
		t.Errorf("got %q", lines)
	}
}

func TestTypicalStepIgnoresOtherWork(t *testing.T) {
	other := logOf(t, kernel.Command{Op: kernel.Add, M: 1, N: 1})
	step := logOf(t, selftest.Rotated(kernel.F32, 0, 1, 1, 1))
	launches, err := TypicalStep(bytes.NewReader(slices.Concat(bytes.Repeat(other, 9), step, step, other)))
	if err != nil || len(launches) != 3 {
		t.Errorf("got %+v, %v; want the three launches of the matmul", launches, err)
	}
}

func TestTypicalStepRefusesAnIncompleteLog(t *testing.T) {
	unit := logOf(t, kernel.Command{Op: kernel.Add, M: 1, N: 1})
	for name, log := range map[string][]byte{"one step": unit, "a cut record": bytes.Repeat(unit, 3)[:3*len(unit)-1]} {
		if _, err := TypicalStep(bytes.NewReader(log)); err == nil {
			t.Errorf("%s: no error", name)
		}
	}
}

func TestSDPATakesAtLeastItsMeteredCost(t *testing.T) {
	s := selftest.SDPA{Sequences: 1, Tokens: 2048, Heads: 16, KVHeads: 4, Dim: 128, Rows: 2048, Flags: kernel.Causal}
	for _, c := range s.Commands() {
		launches, err := TypicalStep(bytes.NewReader(bytes.Repeat(logOf(t, c), 2)))
		if err != nil {
			t.Fatal(err)
		}
		var all work
		for _, l := range launches {
			if l.FirstWave == 0 {
				all = all.plus(workOf(l.Kernel, l.Calls[0], l.Groups, false))
			}
		}
		cost := new(kernel.Checker).Cost(&c)
		if ratio := 2 * all.products / float64(cost.FLOP); ratio < 1 || ratio > 1.2 || all.bytes < float64(cost.Bytes) {
			t.Errorf("%s has the work %v and the cost %v", selftest.Describe(c), all, cost)
		}
	}
}
