//go:build slow

package batching

import (
	"testing"

	"idlemesh/gpu/model/gguf"
	"idlemesh/gpu/model/llm"
	"idlemesh/gpu/model/protocol"
)

// Slow: It generates with nine families, whole and split.
func TestStagesGiveTheOutputOfTheWholeModel(t *testing.T) {
	for family, kv := range map[string]llm.KVType{
		"gemma2": llm.KVF16, "qwen3moe": llm.KVF32, "phi3": llm.KVQ8, "smollm3": llm.KVF16, "granite": llm.KVF32,
		"olmo2": llm.KVF32, "gemma4": llm.KVF16, "qwen35": llm.KVQ8, "gpt-oss": llm.KVF32,
	} {
		m := relative(family, gguf.Q8)
		m.Layers, m.Shared = 3, family == "gemma2"
		first := map[string]int{"gemma2": 1, "phi3": 1}[family] // The other heads have no layers.
		p, err := NewPipeline(New(stageOf(t, m, kv, llm.Stage{Head: true, End: first}), noWork), []*llm.Batch{
			stageOf(t, m, kv, llm.Stage{First: first, End: 2}), stageOf(t, m, kv, llm.Stage{First: 2, End: 3}),
		})
		if err != nil {
			t.Fatal(err)
		}
		most := 0
		got := collect(t, func(c protocol.Call) protocol.Reply {
			defer func() { most = max(most, len(p.inFlight)) }()
			return p.Answer(c)
		}, repetitive(6))
		wantSameOutput(t, family, got, collect(t, plainEngine(t, m, kv).Answer, repetitive(6)))
		if most != 3 || p.Err() != nil {
			t.Errorf("%s: at most %d micro-batches were in flight, %v", family, most, p.Err())
		}
	}
}
