package huggingface

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"slices"
	"strings"

	"idlemesh/gpu/model/gguf"
)

// architectures maps each supported model_type to its GGUF architecture.
var architectures = map[string]string{
	"llama": "llama", "mistral": "llama", "mixtral": "llama", "qwen2": "qwen2", "qwen3": "qwen3",
	"qwen3_moe": "qwen3moe", "gemma2": "gemma2", "gemma3_text": "gemma3", "phi3": "phi3",
}

// config holds the fields of config.json that are used.
type config struct {
	Family     string   `json:"model_type"`
	Classes    []string `json:"architectures"`
	Dim        int64    `json:"hidden_size"`
	Hidden     int64    `json:"intermediate_size"`
	Layers     int64    `json:"num_hidden_layers"`
	Heads      int64    `json:"num_attention_heads"`
	KVHeads    int64    `json:"num_key_value_heads"`
	Head       int64    `json:"head_dim"`
	Vocab      int64    `json:"vocab_size"`
	Context    int64    `json:"max_position_embeddings"`
	Epsilon    float64  `json:"rms_norm_eps"`
	Activation string   `json:"hidden_act"`
	Shared     bool     `json:"tie_word_embeddings"`
	Begin      *int64   `json:"bos_token_id"`
	Ends       tokenIDs `json:"eos_token_id"`

	Quantization *struct {
		Method string `json:"quant_method"`
	} `json:"quantization_config"`

	ropeSettings
	experts

	Window       int64    `json:"sliding_window"`
	UsesWindow   bool     `json:"use_sliding_window"` // Qwen states a window even if it uses none
	GlobalEvery  int64    `json:"sliding_window_pattern"`
	LayerTypes   []string `json:"layer_types"`
	QueryScalar  float64  `json:"query_pre_attn_scalar"`
	AttnSoftCap  float64  `json:"attn_logit_softcapping"`
	LogitSoftCap float64  `json:"final_logit_softcapping"`
}

// experts holds the fields of a mixture of experts. Mixtral and Qwen name their number differently.
type experts struct {
	Experts      int64   `json:"num_experts"`
	LocalExperts int64   `json:"num_local_experts"`
	Active       int64   `json:"num_experts_per_tok"`
	ExpertHidden int64   `json:"moe_intermediate_size"`
	Normalized   bool    `json:"norm_topk_prob"`
	SparseEvery  int64   `json:"decoder_sparse_step"`
	DenseLayers  []int64 `json:"mlp_only_layers"`
}

// tokenIDs decodes either one token ID or a list.
type tokenIDs []int64

func (t *tokenIDs) UnmarshalJSON(b []byte) error {
	if json.Unmarshal(b, (*[]int64)(t)) == nil {
		return nil
	}
	*t = make(tokenIDs, 1)
	return json.Unmarshal(b, &(*t)[0])
}

const maxDimension = 1 << 20 // upper bound on every dimension

func (c *config) arch() string { return architectures[c.Family] }

func (c *config) gemma() bool { return strings.HasPrefix(c.Family, "gemma") }

func readConfig(read ReadFunc) (c config, err error) {
	b, err := read.limited("config.json", maxConfigSize)
	if errors.Is(err, fs.ErrNotExist) {
		return c, fmt.Errorf("%w: the model has no config.json", gguf.ErrFormat)
	} else if err != nil {
		return c, err
	}
	// Another architecture may use the same field names with other types, so its name takes priority over that error.
	if err = json.Unmarshal(b, &c); err == nil || c.Family != "" {
		err = cmp.Or(c.checkFamily(), err)
	}
	if err == nil {
		c.fillDefaults()
		err = cmp.Or(c.checkSizes(), c.checkFeatures(), c.checkRoPE())
	}
	if err != nil {
		return c, fmt.Errorf("config.json: %w: %v", gguf.ErrFormat, err)
	}
	return c, nil
}

func (c *config) checkFamily() error {
	switch {
	case c.arch() == "":
		return fmt.Errorf("model_type is %.80q, want one of %s", c.Family,
			strings.Join(slices.Sorted(maps.Keys(architectures)), ", "))
	case len(c.Classes) > 0 && !strings.HasSuffix(c.Classes[0], "ForCausalLM"):
		return fmt.Errorf("the architecture is %.80q, want a causal language model", c.Classes[0])
	case c.Quantization != nil:
		return fmt.Errorf("the weights are quantised with %.80q, want F32, F16 or BF16", c.Quantization.Method)
	}
	return nil
}

func (c *config) fillDefaults() {
	c.KVHeads, c.Head = cmp.Or(c.KVHeads, c.Heads), cmp.Or(c.Head, c.Dim/max(c.Heads, 1))
	c.Epsilon, c.Experts = cmp.Or(c.Epsilon, 1e-6), cmp.Or(c.Experts, c.LocalExperts)
	c.GlobalEvery = cmp.Or(c.GlobalEvery, int64(slices.Index(c.LayerTypes, "full_attention")+1))
	c.fillRoPE()
	// GGUF's llama architecture has no sliding window. Within the window, full attention gives the same results.
	if c.arch() == "llama" && c.Window > 0 {
		c.Context = min(c.Context, c.Window)
	}
}

func (c *config) checkSizes() error {
	if c.Heads <= 0 || c.Heads > maxDimension {
		return fmt.Errorf("%d heads, want 1 to %d", c.Heads, maxDimension)
	}
	for _, n := range []int64{c.Dim, c.Hidden, c.Layers, c.KVHeads, c.Head, c.Vocab, c.Context} {
		if n <= 0 || n > maxDimension {
			return fmt.Errorf("a size is missing or out of range: %d, want 1 to %d", n, maxDimension)
		}
	}
	return nil
}

// checkFeatures rejects settings that GGUF cannot express, with which the model would run but compute something else.
func (c *config) checkFeatures() error {
	queryScalar := c.Head
	if c.Family == "gemma2" && c.Layers == 46 || c.Family == "gemma3_text" && c.Layers == 62 { // the 27B models
		queryScalar = c.Dim / c.Heads
	}
	switch {
	case !c.gemma() && cmp.Or(c.Activation, "silu") != "silu":
		return fmt.Errorf("hidden_act is %.80q, want silu", c.Activation)
	case c.UsesWindow:
		return errors.New("use_sliding_window is not supported")
	case c.QueryScalar != 0 && c.QueryScalar != float64(queryScalar):
		return fmt.Errorf("query_pre_attn_scalar is %v, want %d", c.QueryScalar, queryScalar)
	case c.Family == "qwen3_moe" && (!c.Normalized || c.SparseEvery > 1 || len(c.DenseLayers) > 0):
		return errors.New("a mixture of experts needs norm_topk_prob, and experts in every layer")
	}
	return nil
}

// values returns the configuration as GGUF metadata.
func (c *config) values() map[string]any {
	own := map[string]any{
		"embedding_length": c.Dim, "feed_forward_length": c.Hidden, "block_count": c.Layers, "vocab_size": c.Vocab,
		"context_length": c.Context, "attention.head_count": c.Heads, "attention.head_count_kv": c.KVHeads,
		"attention.key_length": c.Head, "attention.value_length": c.Head,
		"attention.layer_norm_rms_epsilon": c.Epsilon,
		"expert_count":                     c.Experts, "expert_used_count": c.Active,
		"expert_feed_forward_length": c.ExpertHidden,
	}
	if c.gemma() {
		own["attention.sliding_window"], own["attention.sliding_window_pattern"] = c.Window, c.GlobalEvery
		own["attn_logit_softcapping"], own["final_logit_softcapping"] = c.AttnSoftCap, c.LogitSoftCap
	}
	c.addRoPE(own)
	values := map[string]any{"general.architecture": c.arch()}
	for name, v := range own {
		if x, ok := v.(float64); ok {
			v = float64(float32(x)) // GGUF stores float32.
		}
		if v != int64(0) && v != 0.0 {
			values[c.arch()+"."+name] = v
		}
	}
	return values
}
