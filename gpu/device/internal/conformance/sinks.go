package conformance

import (
	"fmt"
	"slices"

	"idlemesh/gpu/kernel"
)

// sinkCases returns cases for each kind of KV cache. One sink is negligible, and one outweighs all scores.
func sinkCases() (all []testCase) {
	sinks := []float64{1.5, -200, 5, 200}
	for _, s := range [][6]int{{1, 4, 32, 2, 0, 1}, {5, 4, 32, 1, 400, 410}} {
		for _, how := range []scoring{{sinks: sinks}, {sinks: sinks, window: 6}} {
			n := s[5] * s[2] * s[3]
			plain := attentionOver(fmt.Sprint(s, how), kernel.Causal, s, how, numbers(62, n), numbers(63, n))
			all = append(all, plain, paged(plain), packedAttention(kernel.F16, kernel.Causal, s, how))
		}
	}
	for i := range all {
		tr := &all[i]
		tr.c.Op, tr.c.Params[kernel.AttentionSinkIndex] = kernel.AttentionSinks, uint32(len(tr.in[1])+1)
		tr.in[1] = slices.Concat(tr.in[1], []uint32{guardWord}, words(sinks))
	}
	return all
}
