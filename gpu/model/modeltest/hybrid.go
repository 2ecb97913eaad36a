package modeltest

import (
	"fmt"
	"maps"
	"strings"

	"idlemesh/gpu/model/gguf"
)

// Qwen35With2B returns a model with the shapes of Qwen3.5-2B in Q4_K_M.
func Qwen35With2B() Model {
	return Model{
		Family: "qwen35", Dim: 2048, Hidden: 6144, Layers: 24, Heads: 8, KVHeads: 2, Head: 256, Vocab: 248320,
		Type: gguf.Q4K, Mixed: true, Shared: true,
		Values: map[string]any{".full_attention_interval": 4, ".ssm.group_count": 16},
	}
}

func (m Model) isQwen35() bool { return strings.HasPrefix(m.Family, "qwen35") }

// qwen35Values gives every other layer linear attention, with twice the heads of half the size.
func (m Model) qwen35Values() map[string]any {
	values := map[string]any{
		".full_attention_interval": 2, ".ssm.conv_kernel": 4, ".ssm.state_size": m.Head / 2, ".ssm.group_count": m.Heads,
		".ssm.time_step_rank": 2 * m.Heads, ".ssm.inner_size": m.Heads * m.Head, ".rope.dimension_count": m.Head / 4,
		".rope.dimension_sections": []int64{11, 11, 10, 0},
	}
	maps.Copy(values, m.Values)
	return values
}

// A layerBuilder collects the random tensors of one layer.
type layerBuilder struct {
	Model
	layer int
	parts []gguf.Part
}

func (b *layerBuilder) name(s string) string { return fmt.Sprintf("blk.%d.%s", b.layer, s) }

// vectors adds tensors whose elements are near the given value.
func (b *layerBuilder) vectors(n int, near float32, names ...string) {
	for _, name := range names {
		v := randomVector(b.name(name), n)
		for i := range v {
			v[i] *= near
		}
		b.parts = append(b.parts, gguf.Part{Name: b.name(name), Shape: []uint64{uint64(n)}, Data: Pack(gguf.F32, v)})
	}
}

// floats adds a float32 matrix.
func (b *layerBuilder) floats(name string, in, out int) {
	p := Model{}.matrix(b.name(name), gguf.F32, in, out)
	p.Name = b.name(name)
	b.parts = append(b.parts, p)
}

func (b *layerBuilder) linear(in, out int, names ...string) {
	for _, name := range names {
		m, typ := b.Model, b.Type
		if b.Mixed && b.layer%2 == 0 && (name == "attn_qkv" || name == "ffn_down") || b.Mixed && name == "attn_v" {
			typ = gguf.Q6K
		}
		if strings.HasSuffix(name, "_shexp") {
			m.Experts = 0
		}
		b.parts = append(b.parts, m.matrix(b.name(name), typ, in, out))
	}
}

// hybridLayer returns the tensors of a layer of Qwen 3.5 or gpt-oss.
func (m Model) hybridLayer(layer int) []gguf.Part {
	b, q := &layerBuilder{Model: m, layer: layer}, m.Heads*m.Head
	b.vectors(m.Dim, 1, "attn_norm.weight", "post_attention_norm.weight")
	b.linear(m.Dim, m.Hidden, "ffn_gate", "ffn_up")
	b.linear(m.Hidden, m.Dim, "ffn_down")
	if m.Experts > 0 {
		b.floats("ffn_gate_inp.weight", m.Dim, m.Experts)
	}
	if m.Family == "qwen35moe" {
		b.vectors(m.Dim, 0.05, "ffn_gate_inp_shexp.weight")
		b.linear(m.Dim, m.Hidden, "ffn_gate_shexp", "ffn_up_shexp")
		b.linear(m.Hidden, m.Dim, "ffn_down_shexp")
	}
	switch values := m.qwen35Values(); {
	case !m.isQwen35():
		b.linear(m.Dim, q, "attn_q")
		b.vectors(m.Heads, 2, "attn_sinks.weight")
		b.vectors(m.Dim, 0.01, "attn_output.bias")
		b.vectors(m.Experts, 1, "ffn_gate_inp.bias")
		b.floats("ffn_gate_exps.bias", m.Hidden, m.Experts)
		b.floats("ffn_up_exps.bias", m.Hidden, m.Experts)
		b.floats("ffn_down_exps.bias", m.Dim, m.Experts)
	case (layer+1)%values[".full_attention_interval"].(int) == 0:
		b.linear(m.Dim, 2*q, "attn_q")
		b.vectors(m.Head, 1, "attn_q_norm.weight", "attn_k_norm.weight")
	default:
		b.deltaNet(q+values[".ssm.group_count"].(int)*m.Head, q)
		return b.parts
	}
	b.linear(m.Dim, m.KVHeads*m.Head, "attn_k", "attn_v")
	b.linear(q, m.Dim, "attn_output")
	return b.parts
}

func (b *layerBuilder) deltaNet(convDim, valueDim int) {
	b.linear(b.Dim, convDim, "attn_qkv")
	b.linear(b.Dim, valueDim, "attn_gate")
	b.linear(b.Dim, 2*b.Heads, "ssm_alpha", "ssm_beta")
	b.linear(valueDim, b.Dim, "ssm_out")
	b.floats("ssm_conv1d.weight", 4, convDim)
	b.vectors(2*b.Heads, -0.05, "ssm_a", "ssm_dt.bias")
	b.vectors(b.Head/2, 1, "ssm_norm.weight")
}
