package modeltest

import (
	"fmt"
	"maps"
	"slices"

	"idlemesh/gpu/model/gguf"
)

// In a random Gemma 4, every second layer is global. Such a layer has one KV head of twice the size, whose keys are
// also its values.

func (m Model) layerEmbedding() int { return min(m.SharedKV, 1) * m.Dim }

func (m Model) addGemma4Values(values map[string]any) {
	slides, kvHeads := make([]bool, m.Layers), slices.Repeat([]int64{1}, m.Layers)
	for i := 0; i < m.Layers; i += 2 {
		slides[i], kvHeads[i] = true, int64(m.KVHeads)
	}
	maps.Copy(values, map[string]any{
		".attention.sliding_window": 9, ".attention.sliding_window_pattern": slides, ".attention.head_count_kv": kvHeads,
		".attention.key_length": 2 * m.Head, ".attention.value_length": 2 * m.Head, ".rope.dimension_count": 2 * m.Head,
		".attention.key_length_swa": m.Head, ".attention.value_length_swa": m.Head, ".rope.dimension_count_swa": m.Head,
		".attention.shared_kv_layers": m.SharedKV, ".embedding_length_per_layer_input": m.layerEmbedding(),
		".rope.freq_base": 1e6, ".final_logit_softcapping": 5.0,
	})
}

func (m Model) gemma4Tensors() (parts []gguf.Part) {
	prefix, width := "", m.layerEmbedding()
	vectors := func(n int, scale float32, names ...string) {
		for _, name := range names {
			v := randomVector(prefix+name, n)
			for i := range v {
				v[i] *= scale
			}
			parts = append(parts, gguf.Part{Name: prefix + name, Shape: []uint64{uint64(n)}, Data: Pack(gguf.F32, v)})
		}
	}
	matrix := func(name string, in, out int) { parts = append(parts, Model{}.matrix(prefix+name, m.Type, in, out)) }
	vectors(m.Head, 1, "rope_freqs.weight")
	if width > 0 {
		matrix("per_layer_token_embd", m.Layers*width, m.Vocab)
		matrix("per_layer_model_proj", m.Dim, m.Layers*width)
		vectors(width, 1, "per_layer_proj_norm.weight")
	}
	for i := range m.Layers {
		head, kvHeads := m.Head, m.KVHeads
		prefix = fmt.Sprintf("blk.%d.", i)
		if i%2 == 1 {
			head, kvHeads = 2*m.Head, 1
		} else {
			matrix("attn_v", m.Dim, kvHeads*head)
		}
		vectors(m.Dim, 1, "attn_norm.weight", "ffn_norm.weight", "post_attention_norm.weight", "post_ffw_norm.weight")
		vectors(head, 0.375, "attn_q_norm.weight", "attn_k_norm.weight") // Nothing else scales the scores.
		vectors(1, 1, "layer_output_scale.weight")
		matrix("attn_q", m.Dim, m.Heads*head)
		matrix("attn_k", m.Dim, kvHeads*head)
		matrix("attn_output", m.Heads*head, m.Dim)
		matrix("ffn_gate", m.Dim, m.Hidden)
		matrix("ffn_up", m.Dim, m.Hidden)
		matrix("ffn_down", m.Hidden, m.Dim)
		if width > 0 {
			matrix("inp_gate", m.Dim, width)
			matrix("proj", width, m.Dim)
			vectors(m.Dim, 1, "post_norm.weight")
		}
		if m.Experts > 0 {
			vectors(m.Dim, 1, "pre_ffw_norm_2.weight", "post_ffw_norm_1.weight", "post_ffw_norm_2.weight")
			vectors(m.Dim, 16, "ffn_gate_inp.scale")
			vectors(m.Experts, 1, "ffn_down_exps.scale")
			parts = append(parts, m.matrix(prefix+"ffn_gate_inp", gguf.F32, m.Dim, m.Experts),
				m.matrix(prefix+"ffn_gate_up", m.Type, m.Dim, 2*m.Hidden), m.matrix(prefix+"ffn_down", m.Type, m.Hidden, m.Dim))
		}
	}
	return parts
}
