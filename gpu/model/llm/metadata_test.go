package llm_test

import (
	"errors"
	"slices"
	"strings"
	"testing"

	"idlemesh/gpu/model/gguf"
	"idlemesh/gpu/model/llm"
)

func TestUnsupportedMetadataIsRefusedByName(t *testing.T) {
	for key, value := range map[string]any{
		".attention.causal": false, ".attention.max_alibi_bias": 8.0, ".attention.clamp_kqv": 8.0,
		".attention.value_length": 8, ".attention.head_count_kv": []int64{1, 2}, ".attention.scale": -1.0,
		".attention.sliding_window": "9", ".attention.sliding_window_pattern": []bool{true},
		".expert_gating_func": 2, ".expert_weights_norm": false, ".expert_weights_scale": 2.5, ".expert_shared_count": 1,
		".rope.scaling.yarn_attn_factor": 0.88, ".rope.scaling.yarn_truncate": "no", ".rope.scaling.yarn_ext_factor": 0.0,
		".rope.dimension_sections": []int64{4, 2, 2}, ".pooling_type": 1, ".nextn_predict_layers": 2,
		".a_future_key": true, "prism.hadamard.version": 1,
	} {
		m := narrow("llama", gguf.Q4)
		m.Values = map[string]any{".rope.scaling.type": "yarn", ".rope.scaling.factor": 4.0, key: value}
		if _, err := checked(t, bytesOf(t, m), 8); !errors.Is(err, llm.ErrFormat) || !strings.Contains(err.Error(), key) {
			t.Errorf("%s: %v", key, err)
		}
	}
}

func TestUnknownTensorsAreRefusedByName(t *testing.T) {
	for _, name := range []string{"blk.1.attn_sinks.weight", "blk.0.attn_norm.bias", "output_norm.bias"} {
		m := narrow("llama", gguf.Q4)
		m.Vectors = map[string]int{name: 32}
		if _, err := checked(t, bytesOf(t, m), 8); !errors.Is(err, llm.ErrFormat) || !strings.Contains(err.Error(), name) {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestEquivalentMetadataGivesTheSameBits(t *testing.T) {
	type values = map[string]any
	logits := func(family string, v values) (all []float32) {
		file := narrow(family, gguf.F32)
		file.Values = v
		m, err := loadFile(t, bytesOf(t, file), 8)
		if err == nil {
			_, err = m.Next([]int32{5, 6, 7, 8, 9}, llm.SamplingParams{})
		}
		if err == nil {
			all, err = m.Logits()
		}
		if err != nil {
			t.Fatal(err)
		}
		return all
	}
	for _, tc := range []struct {
		family string
		a, b   values
	}{
		{"llama", nil, values{".vocab_size": 260, ".expert_shared_count": 0, ".attention.causal": true, ".pooling_type": 3}},
		{"gemma3", nil, values{".attn_logit_softcapping": 1.0, ".vision.block_count": 27}},
		{"phi3", nil, values{".attention.sliding_window": 262144}},
		{"llama", values{".rope.freq_base": 50}, values{".rope.freq_base": 50.0}},
		{"granite", values{".rope.scaling.finetuned": false}, values{".attention.rope_pattern": []int64{0, 0}}},
	} {
		if !slices.Equal(logits(tc.family, tc.a), logits(tc.family, tc.b)) {
			t.Errorf("%s: %v and %v give different logits", tc.family, tc.a, tc.b)
		}
	}
}

func TestPromptWithoutRoomForACompletionIsRefused(t *testing.T) {
	file := narrow("llama", gguf.F32)
	file.Values = map[string]any{".context_length": 16}
	for _, tc := range []struct {
		tokens, steps int
		want          string
	}{{15, 0, ""}, {16, 0, "context of 16"}, {40, 100, "context of 16"}, {7, 8, ""}, {8, 8, "raise -steps"}} {
		m, err := loadFile(t, bytesOf(t, file), tc.steps)
		if err != nil {
			t.Fatal(err)
		}
		prompt, emitted := strings.Repeat("a", tc.tokens-1), 0 // The tokenizer adds a space.
		_, err = llm.Generate(m, m.Tokenizer, prompt, tc.steps, llm.SamplingParams{}, func(string, int) error {
			emitted++
			return nil
		})
		if tc.want == "" && (err != nil || emitted != tc.tokens+1) ||
			tc.want != "" && (err == nil || emitted > 0 || !strings.Contains(err.Error(), tc.want)) {
			t.Errorf("%+v: %d tokens, %v", tc, emitted, err)
		}
	}
}
