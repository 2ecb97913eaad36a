package simt

import (
	"slices"
	"testing"

	"idlemesh/gpu/kernel"
)

// Rows that no token sees cost nothing, so the cost limits would not stop them from multiplying the launches.
func TestUnseenRowsAddNoLaunches(t *testing.T) {
	const rows = 1 << 20
	halves := kernel.Operand{Type: kernel.F16}
	tiled := []string{attentionTiled, "attention_tiled_softmax", "attention_tiled_values", "attention_tiled_result"}
	packed := []string{"attention_packed", "attention_packed_merge"}
	for name, tc := range map[string]struct {
		c    kernel.Command
		want []string
	}{
		"plain": {kernel.Command{Op: kernel.Attention, Flags: kernel.Causal, K: 4, Params: [10]uint32{1: rows}},
			[]string{"attention"}},
		"tiled": {kernel.Command{Op: kernel.Attention, Flags: kernel.Causal, K: 16, Params: [10]uint32{1: rows}}, tiled},
		"packed": {kernel.Command{Op: kernel.AttentionPacked, Flags: kernel.Causal, K: 16, B: halves,
			Params: [10]uint32{1: rows, 5: 1}}, packed},
		"packed with a window": {kernel.Command{Op: kernel.AttentionPacked, K: 16, B: halves,
			Params: [10]uint32{1: rows, 3: 2, 5: 1}}, packed},
		"backward": {kernel.Command{Op: kernel.AttentionBack, Flags: kernel.Causal, K: 4, Params: [10]uint32{1: rows}},
			[]string{"fill", "attention_back", "attention_back_cache"}},
	} {
		tc.c.M, tc.c.N, tc.c.L = 1, 1<<12, 1
		accept(&tc.c)
		if got, _, _ := plan(t, true, []kernel.Command{tc.c}); !slices.Equal(got, tc.want) {
			t.Errorf("%s: got %d launches, want %v", name, len(got), tc.want)
		}
	}
}

func TestSDPAStaysWithinTheScratchBudget(t *testing.T) {
	for c := range extremes(kernel.SDPABack) {
		p := Plan{GroupSize: LargeGroup, Function: func(string) (uint64, error) { return 1, nil }}
		p.Add(&c, [4]uint64{})
		if size := p.ScratchSize(0); size > keptScratch {
			t.Errorf("%+v needs %d bytes", c, size)
		}
	}
}
