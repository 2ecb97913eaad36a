//go:build slow

package cuda

import (
	"cmp"
	"encoding/json"
	"flag"
	"fmt"
	"maps"
	"math"
	"os"
	"regexp"
	"slices"
	"testing"

	"idlemesh/gpu/device/internal/roofline"
	"idlemesh/gpu/device/internal/workload"
	"idlemesh/gpu/kernel"
)

var update = flag.Bool("update", false, "rewrite the estimates of the workloads")

// newEstimator returns a function that estimates commands without their commitments.
func newEstimator(t *testing.T) func(*testing.T, roofline.Card, ...kernel.Command) roofline.Step {
	requireToolkit(t)
	e, err := roofline.NewEstimator(compressedPTX, "testdata/profiler/main.c", t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	return func(t *testing.T, card roofline.Card, cmds ...kernel.Command) roofline.Step {
		launches, err := roofline.Plan(cmds)
		if err != nil {
			t.Fatal(err)
		}
		step, err := e.Estimate(card, launches)
		if err != nil {
			t.Fatal(err)
		}
		step.Commitments = 0
		return step
	}
}

// TestEstimates derives the estimates that the device report and the reference show.
//
// Slow: it assembles and profiles the kernels of a training step.
func TestEstimates(t *testing.T) {
	estimate, published := newEstimator(t), workload.Estimates()
	for _, card := range roofline.Cards() {
		t.Run(fmt.Sprint("sm_", card.Capability), func(t *testing.T) {
			micros := map[string]int{}
			for _, w := range workload.All() {
				micros[w.Name] = int(1e6 * estimate(t, card, w.Commands...).Seconds())
			}
			if !*update && !maps.Equal(micros, published[card.Name]) {
				t.Errorf("the estimates for %s are now %v; run this test with -update", card.Name, micros)
			}
			published[card.Name] = micros
		})
	}
	const path = "../../../docs/internals/benchmarks.md"
	page, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	table := regexp.MustCompile(`(?m)^\| Workload \|.*\n(\|.*\n)*`)
	if *update {
		encoded, _ := json.MarshalIndent(published, "", "  ")
		writeFile(t, "../internal/workload/estimates.json", append(encoded, '\n'))
		writeFile(t, path, table.ReplaceAllLiteral(page, []byte(tableOf(published))))
	} else if string(table.Find(page)) != tableOf(published) {
		t.Errorf("%s is out of date; run this test with -update", path)
	}
}

func writeFile(t *testing.T, path string, data []byte) {
	if err := os.WriteFile(path, data, 0o644); err != nil {
		t.Fatal(err)
	}
}

func tableOf(micros map[string]map[string]int) string {
	head, rule := "| Workload |", "|---|"
	for _, card := range roofline.Cards() {
		head += " " + card.Name + " |"
		rule += "--:|"
	}
	table := head + "\n" + rule
	for _, w := range workload.All() {
		table += "\n| " + w.Name + " |"
		for _, card := range roofline.Cards() {
			table += fmt.Sprintf(" %.2f |", float64(micros[card.Name][w.Name])/1e3)
		}
	}
	return table + "\n"
}

// The profiler has no formulas, so its counts can be checked against those that follow from a command's sizes.
//
// Slow: it assembles and profiles some kernels.
func TestEstimatesAgreeWithClosedForms(t *testing.T) {
	const n, tile = 2048, 128 // The planner would split a larger matmul into launches with a partial wave.
	estimate, card := newEstimator(t), roofline.Cards()[3]
	cycles, bandwidth := card.SMs*card.Clock, 0.9*card.Bandwidth
	of := func(op kernel.Op, m, k uint32, weights kernel.DType) roofline.Kernel {
		c := kernel.Command{Op: op, M: m, N: n, K: k}
		c.Dst.Buffer, c.A.Buffer, c.B = 1, 2, kernel.Operand{Buffer: 3, Type: weights}
		byBusy := func(a, b roofline.Kernel) int { return cmp.Compare(a.Busy, b.Busy) }
		return slices.MaxFunc(estimate(t, card, c).Kernels, byBusy)
	}
	gemm := of(kernel.Gemm, n, n, kernel.F32)
	for name, tc := range map[string]struct{ got, least, excess float64 }{
		"the traffic of a sum":        {of(kernel.Add, n, 0, kernel.F32).Memory, 3 * 4 * n * n / bandwidth, 0.01},
		"the arithmetic of a matmul":  {gemm.Busy, n * n * n / 128 / cycles, 0.2},
		"the L2 traffic of a matmul":  {gemm.L2, 4 * n * n * (2*n/tile + 1) / 16 / cycles, 0.01},
		"the tensor cores' int8 rate": {of(kernel.GemmRotated, n, n, kernel.F32).Busy, n * n * n / 1024 / cycles, 0.01},
	} {
		if ratio := tc.got / tc.least; math.IsNaN(ratio) || ratio < 0.99 || ratio > 1+tc.excess {
			t.Errorf("%s takes %.3f times as long as its closed form", name, ratio)
		}
	}
	for _, weights := range kernel.WeightTypes() {
		c := kernel.Command{Op: kernel.GemmGGUF, Flags: kernel.Chain, M: 1, N: 8 * n, K: 2 * n}
		c.Dst.Buffer, c.A.Buffer, c.B = 1, 2, kernel.Operand{Buffer: 3, Type: weights}
		if weights.Format().Group == 0 {
			c.Flags = kernel.Lanes
		}
		if k := estimate(t, card, c).Kernels[0]; k.Busy > k.Memory {
			t.Errorf("decoding is bound by instructions: %+v", k)
		}
	}
}
