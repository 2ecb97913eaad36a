//go:build slow

package batching

import (
	"fmt"
	"reflect"
	"strings"
	"testing"

	"idlemesh/gpu/model/gguf"
	"idlemesh/gpu/model/protocol"
)

// Slow: This campaign generates the same sequences in many batches.
func TestOutputIsBatchInvariant(t *testing.T) {
	for family, typ := range map[string]gguf.Type{
		"llama": gguf.Q4K, "qwen3": gguf.Q8, "gemma2": gguf.F16, "phi3": gguf.F32, "qwen3moe": gguf.BF16,
		"smollm3": gguf.Q8, "granite": gguf.Q4K, "olmo2": gguf.Q8, "gemma4": gguf.Q8, "gemma4-shared": gguf.F16,
		"qwen35": gguf.F16, "qwen35moe": gguf.Q4K, "gpt-oss": gguf.Q50,
	} {
		m := relative(family, typ)
		var alone []result
		var whole, resumed []protocol.Start
		e := engineOf(t, m, 1024)
		for i := range 9 {
			r := protocol.Request{Text: strings.Repeat("abcdefghij", i) + "?", MaxTokens: 20, Logprobs: 1,
				Sampling: protocol.Sampling{
					Seed: uint64(i), Temperature: 1, Presence: float32(i % 2),
					Bias: map[int32]float32{1: -100, 2: -100},
				}}
			apart := r
			apart.Owner = fmt.Sprint(i)
			alone = append(alone, finish(t, e, 1, startOf(apart))...)
			whole, resumed = append(whole, startOf(r)), append(resumed, startOf(r, alone[i].tokens[:2*i]...))
		}
		for how, got := range map[string][]result{
			"together": finish(t, e, 1, whole...), "short of pages": finish(t, engineOf(t, m, 160), 9, whole...),
		} {
			for i := range got {
				if !reflect.DeepEqual(got[i].logprobs, alone[i].logprobs) {
					t.Errorf("%s, %s: sequence %d has different logprobs than when it runs alone", family, how, i)
				}
			}
		}
		for i, got := range finish(t, engineOf(t, m, 1024), 9, resumed...) {
			if !reflect.DeepEqual(got.logprobs, alone[i].logprobs[2*i:]) {
				t.Errorf("%s: sequence %d has different logprobs after it is resumed", family, i)
			}
		}
	}
}
