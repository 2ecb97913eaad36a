package lora

import (
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"regexp"
	"slices"
	"strings"
)

// peftModules maps the GGUF name of each projection to its module in transformers.
var peftModules = map[string]string{
	"attn_q": "self_attn.q_proj", "attn_k": "self_attn.k_proj", "attn_v": "self_attn.v_proj",
	"attn_output": "self_attn.o_proj", "attn_qkv": "self_attn.qkv_proj",
	"ffn_gate": "mlp.gate_proj", "ffn_up": "mlp.up_proj", "ffn_down": "mlp.down_proj",
}

var tensorName = regexp.MustCompile(`^blk\.(\d+)\.(\w+)\.weight\.lora_([ab])$`)

// fusedGateUp is the module that GGUF calls ffn_up in Phi-3, the only family with attn_qkv in transformers.
const fusedGateUp = "mlp.gate_up_proj"

// moduleOf returns the module of a projection in a layer, or the empty string.
func (a *Adapter) moduleOf(layer, projection string) string {
	if _, fused := a.Tensors["blk."+layer+".attn_qkv.weight.lora_a"]; fused && projection == "ffn_up" {
		return fusedGateUp
	}
	return peftModules[projection]
}

// projectionOf is the inverse of moduleOf.
func projectionOf(module string) string {
	for projection, name := range peftModules {
		if name == module || module == fusedGateUp && projection == "ffn_up" {
			return projection
		}
	}
	return ""
}

// feedsRoPE reports whether the rows of a tensor are the elements of query or key heads.
func feedsRoPE(name string) bool {
	return strings.HasSuffix(name, ".attn_q.weight.lora_b") || strings.HasSuffix(name, ".attn_k.weight.lora_b")
}

// WritePEFT writes the adapter_model.safetensors that Hugging Face's peft library loads. If the base model's RoPE
// pairs adjacent elements, as GGUF's llama architecture does, interleavedHead must be the size of an attention head.
// Otherwise it must be zero.
func (a *Adapter) WritePEFT(w io.Writer, interleavedHead int) error {
	tensors := map[string]Tensor{}
	for name, t := range a.Tensors {
		m := tensorName.FindStringSubmatch(name)
		if m == nil || peftModules[m[2]] == "" {
			return fmt.Errorf("adapter: %w: tensor %.80q adapts no known projection", ErrFormat, name)
		}
		if interleavedHead > 0 && feedsRoPE(name) {
			t.Data = deinterleave(t, interleavedHead)
		}
		module := "base_model.model.model.layers." + m[1] + "." + a.moduleOf(m[1], m[2])
		tensors[module+".lora_"+strings.ToUpper(m[3])+".weight"] = t
	}
	return writeTensors(w, map[string]string{"format": "pt"}, tensors)
}

// deinterleave returns the data of t with the even rows of each head before its odd rows.
func deinterleave(t Tensor, head int) (data []byte) {
	rows := slices.Collect(slices.Chunk(t.Data, 4*t.Columns))
	for one := range slices.Chunk(rows, head) {
		for parity := range 2 {
			for i := parity; i < len(one); i += 2 {
				data = append(data, one[i]...)
			}
		}
	}
	return data
}

// WritePEFTConfig writes the adapter_config.json of an adapter that covers the same projections in every layer.
func (a *Adapter) WritePEFTConfig(w io.Writer) error {
	targets := map[string]bool{}
	for name := range a.Tensors {
		if m := tensorName.FindStringSubmatch(name); m != nil {
			targets[a.moduleOf(m[1], m[2])] = true
		}
	}
	e := json.NewEncoder(w)
	e.SetIndent("", "  ")
	return e.Encode(map[string]any{
		"peft_type": "LORA", "task_type": "CAUSAL_LM", "r": a.Rank, "lora_alpha": a.Alpha,
		"target_modules": slices.Sorted(maps.Keys(targets)),
	})
}
