//go:build slow

package batching

import (
	"testing"

	"idlemesh/gpu/model/llm"
)

// Slow: it generates many tokens.
func TestKeepingOnlyTheWindowLeavesTheOutputUnchanged(t *testing.T) {
	for family, kv := range map[string]llm.KVType{
		"gemma2": llm.KVQ8, "gpt-oss": llm.KVF32, "gemma4-shared": llm.KVF16, "phi3": llm.KVF32,
	} {
		m := windowedModel(family)
		want := finish(t, New(openWindowed(t, m, llm.BatchOptions{KV: kv}), noWork), 6, longRequests()...)
		for _, smallest := range []bool{false, true} {
			e := New(openWindowed(t, m, llm.BatchOptions{KV: kv, SlidingWindow: true}), noWork)
			if smallest {
				shrinkWindowPool(e)
			}
			wantSameOutput(t, family, finish(t, e, 6, longRequests()...), want)
			if e.Accepted == 0 || e.Accepted == e.Drafted || e.cache.window.granted != 0 {
				t.Errorf("%s: %d of %d guesses were accepted, and %d pages are still granted", family, e.Accepted,
					e.Drafted, e.cache.window.granted)
			}
		}
	}
}
