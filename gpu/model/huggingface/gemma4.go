package huggingface

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
)

// mixedSettings holds the keys of config.json for a family with arch.Family.SizesByLayer, which is Gemma 4.
type mixedSettings struct {
	GlobalHead     int64 `json:"global_head_dim"`
	GlobalKVHeads  int64 `json:"num_global_key_value_heads"`
	KeysAreValues  bool  `json:"attention_k_eq_v"`
	SharedKV       int64 `json:"num_kv_shared_layers"`
	DoubleWide     bool  `json:"use_double_wide_mlp"`
	LayerEmbedding int64 `json:"hidden_size_per_layer_input"`
	HasExperts     bool  `json:"enable_moe_block"`
	TopK           int64 `json:"top_k_experts"`

	localHead int64 // head_dim; config.Head becomes the size of the global layers' heads, as in GGUF
}

// textConfig returns the config.json of the language model within a multimodal one. Any other file is left as it is.
func textConfig(b []byte) []byte {
	var outer, text map[string]json.RawMessage
	var modelType string
	if json.Unmarshal(b, &outer) != nil || json.Unmarshal(outer["model_type"], &modelType) != nil ||
		!slices.Contains([]string{"gemma4", "gemma4_unified", "qwen3_5", "qwen3_5_moe"}, modelType) ||
		json.Unmarshal(outer["text_config"], &text) != nil || text == nil {
		return b
	}
	text["model_type"] = json.RawMessage(`"` + modelType + `_text"`)
	for _, key := range []string{"quantization_config", "tie_word_embeddings", "eos_token_id"} {
		if outer[key] != nil {
			text[key] = outer[key]
		}
	}
	b, _ = json.Marshal(text) // The values have just been parsed.
	return b
}

// resolveMixed determines the sizes of the global layers, and gives the experts' settings their usual names.
func (c *config) resolveMixed() error {
	if !c.family.SizesByLayer {
		return nil
	}
	slides := c.slidingLayers()
	if c.GlobalKVHeads == 0 || !c.KeysAreValues {
		c.GlobalKVHeads = c.KVHeads
	}
	c.Active = c.TopK
	if !c.HasExperts {
		c.experts = experts{}
	}
	err := c.readPerLayer(slides)
	c.localHead, c.Head, c.PerLayer = c.Head, c.GlobalHead, nil
	switch {
	case err != nil:
		return fmt.Errorf("per_layer_config: %w", err)
	case !c.hasWindow():
		return errors.New("sliding_window is required")
	case c.Head < c.localHead || c.Head > maxDimension || c.GlobalKVHeads <= 0 || c.GlobalKVHeads > c.Heads:
		return errors.New("global_head_dim is below head_dim, or it or num_global_key_value_heads is out of range")
	case c.SharedKV < 0 || c.SharedKV >= c.Layers || c.LayerEmbedding < 0 || c.LayerEmbedding > maxDimension:
		return errors.New("num_kv_shared_layers or hidden_size_per_layer_input is out of range")
	case c.HasExperts && (c.Active < 1 || c.Active > c.Experts):
		return fmt.Errorf("top_k_experts is %d, want 1 to num_experts", c.Active)
	case !c.Scaling.empty() || c.Rotated != nil:
		return errors.New("rope_scaling and partial_rotary_factor are not supported outside rope_parameters")
	case c.RoPE.Global == nil || c.RoPE.Window == nil || c.RoPE.Global.Base == 0 || c.RoPE.Window.Base == 0:
		return errors.New("rope_parameters needs a rope_theta for full_attention and for sliding_attention")
	}
	return nil
}

// readPerLayer reads the newer form of the global layers' sizes.
func (c *config) readPerLayer(slides []bool) error {
	if c.PerLayer == nil {
		return nil
	}
	type sizes struct {
		Head    int64 `json:"head_dim"`
		KVHeads int64 `json:"num_key_value_heads"`
	}
	local := sizes{c.Head, c.KVHeads}
	all := slices.Repeat([]sizes{local}, len(slides))
	for _, key := range slices.Sorted(maps.Keys(c.PerLayer)) {
		i, err := strconv.Atoi(key)
		if err != nil || i < 0 || i >= len(all) {
			return fmt.Errorf("%.20q is not a layer", key)
		}
		d := json.NewDecoder(bytes.NewReader(c.PerLayer[key]))
		d.DisallowUnknownFields()
		if err := d.Decode(&all[i]); err != nil {
			return err
		}
	}
	global := all[len(all)-1]
	for i, z := range all {
		if slides[i] && z != local || !slides[i] && z != global {
			return errors.New("the sizes must be the same for all layers of a kind in layer_types")
		}
	}
	c.GlobalHead, c.GlobalKVHeads = global.Head, global.KVHeads
	return nil
}

// addMixed adds GGUF metadata, without the architecture in the keys.
func (c *config) addMixed(values map[string]any) {
	slides := c.slidingLayers()
	kvHeads, hidden := slices.Repeat([]int64{c.KVHeads}, len(slides)), slices.Repeat([]int64{c.Hidden}, len(slides))
	for i := range c.Layers {
		if !slides[i] {
			kvHeads[i] = c.GlobalKVHeads
		}
		if c.DoubleWide && i >= c.Layers-c.SharedKV {
			hidden[i] *= 2
		}
	}
	maps.Copy(values, map[string]any{
		"attention.sliding_window_pattern": slides, "attention.head_count_kv": kvHeads, "feed_forward_length": hidden,
		"attention.key_length_swa": c.localHead, "attention.value_length_swa": c.localHead,
		"rope.dimension_count": c.Head, "rope.dimension_count_swa": c.localHead, "attention.scale": 1.0,
		"attention.shared_kv_layers": c.SharedKV, "embedding_length_per_layer_input": c.LayerEmbedding,
	})
}

// proportionalDivisors returns the divisors of a RoPE in which only the fastest pairs of a head rotate.
func (c *config) proportionalDivisors() []float32 {
	const still = 1e30
	divisors := slices.Repeat([]float32{still}, int(c.Head/2))
	for i := range c.rotated() / 2 {
		divisors[i] = float32(cmp.Or(c.RoPE.Factor, 1))
	}
	return divisors
}

// checkMixedTensors compares the tensors with the settings that a GGUF file expresses only by which tensors it has.
func (t *translator) checkMixedTensors() error {
	has := func(layer int, name string) bool {
		return t.sources[fmt.Sprintf("blk.%d.%s.weight", layer, name)] != nil
	}
	if has(0, "ffn_gate_inp") != t.HasExperts || has(0, "inp_gate") != (t.LayerEmbedding > 0) {
		return errors.New("the tensors do not match enable_moe_block or hidden_size_per_layer_input")
	}
	for i, slides := range t.slidingLayers()[:t.Layers-t.SharedKV] {
		if has(i, "attn_v") == (t.KeysAreValues && !slides) {
			return fmt.Errorf("the tensors of layer %d do not match attention_k_eq_v", i)
		}
	}
	return nil
}
