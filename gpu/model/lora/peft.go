package lora

import (
	"cmp"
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
	"ffn_gate_shexp": "mlp.shared_expert.gate_proj", "ffn_up_shexp": "mlp.shared_expert.up_proj",
	"ffn_down_shexp": "mlp.shared_expert.down_proj",
}

// linearAttentionModules maps the GGUF name of each projection of linear attention to its module in transformers.
var linearAttentionModules = map[string]string{
	"attn_qkv": "linear_attn.in_proj_qkv", "attn_gate": "linear_attn.in_proj_z", "ssm_out": "linear_attn.out_proj",
	"ssm_alpha": "linear_attn.in_proj_a", "ssm_beta": "linear_attn.in_proj_b",
}

var tensorName = regexp.MustCompile(`^blk\.(\d+)\.(\w+)\.weight\.lora_([ab])$`)

// fusedGateUp is the module that GGUF calls ffn_up in Phi-3, the only family with a qkv_proj in transformers.
const fusedGateUp = "mlp.gate_up_proj"

// moduleOf returns the module of a projection in a layer, or the empty string. The layer's other tensors tell which
// kind it is.
func (a *Adapter) moduleOf(layer, projection string) string {
	has := func(projection string) bool {
		_, ok := a.Tensors["blk."+layer+"."+projection+".weight.lora_a"]
		return ok
	}
	switch {
	case has("ssm_out"):
		return cmp.Or(linearAttentionModules[projection], peftModules[projection])
	case has("attn_qkv") && projection == "ffn_up":
		return fusedGateUp
	}
	return peftModules[projection]
}

// projectionOf is the inverse of moduleOf.
func projectionOf(module string) string {
	if module == fusedGateUp {
		return "ffn_up"
	}
	for _, modules := range []map[string]string{peftModules, linearAttentionModules} {
		for projection, name := range modules {
			if name == module {
				return projection
			}
		}
	}
	return ""
}

// WritePEFT writes the adapter_model.safetensors that Hugging Face's peft library loads, for a model without linear
// attention. See Layout for interleavedHead, and Layout.WritePEFT for other models.
func (a *Adapter) WritePEFT(w io.Writer, interleavedHead int) error {
	return Layout{InterleavedHead: interleavedHead}.WritePEFT(w, a)
}

// WritePEFT writes the adapter_model.safetensors that Hugging Face's peft library loads, for a model with this layout.
func (l Layout) WritePEFT(w io.Writer, a *Adapter) error {
	tensors := map[string]Tensor{}
	for name, t := range a.Tensors {
		m := tensorName.FindStringSubmatch(name)
		if m == nil || a.moduleOf(m[1], m[2]) == "" {
			return fmt.Errorf("adapter: %w: tensor %.80q adapts no known projection", ErrFormat, name)
		}
		reordered := Tensor{Rows: t.Rows, Columns: t.Columns, Data: make([]byte, len(t.Data))}
		err := l.eachElement(name, t.Rows, t.Columns, func(own, peft int) {
			copy(reordered.Data[4*peft:], t.Data[4*own:][:4])
		})
		if err != nil {
			return fmt.Errorf("adapter: %w: tensor %.80q: %v", ErrFormat, name, err)
		}
		module := "base_model.model.model.layers." + m[1] + "." + a.moduleOf(m[1], m[2])
		tensors[module+".lora_"+strings.ToUpper(m[3])+".weight"] = reordered
	}
	return writeTensors(w, map[string]string{"format": "pt"}, tensors)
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
