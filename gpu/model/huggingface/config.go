package huggingface

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"math"
	"slices"
	"strings"

	"idlemesh/gpu/model/gguf"
	"idlemesh/gpu/model/internal/arch"
	"idlemesh/gpu/model/internal/vision"
)

// commonKeys are read for every model type, in addition to those in its arch.Family.
var commonKeys = arch.Keys{
	"hidden_size": nil, "intermediate_size": nil, "num_hidden_layers": nil, "num_attention_heads": nil,
	"num_key_value_heads": nil, "head_dim": nil, "vocab_size": nil, "max_position_embeddings": nil,
	"rms_norm_eps": 1e-6, "hidden_act": "silu", "tie_word_embeddings": false, "bos_token_id": nil, "eos_token_id": nil,
	"rope_theta": 1e4, "rope_scaling": nil, "rope_parameters": nil, "partial_rotary_factor": nil,
	"original_max_position_embeddings": nil, "is_causal": true, "per_layer_config": nil,
}

// identity holds the keys of config.json that decide how the others are read.
type identity struct {
	ModelType    string   `json:"model_type"`
	Classes      []string `json:"architectures"`
	Quantization *struct {
		Method string `json:"quant_method"`
	} `json:"quantization_config"`
}

// config holds config.json as transformers sees it: an absent key has the model type's default, and a key that the
// model type does not read is zero.
type config struct {
	identity
	arch   string
	family arch.Family

	multimodal bool
	tower      *vision.Config // nil unless the model takes images

	Dim     int64    `json:"hidden_size"`
	Hidden  int64    `json:"intermediate_size"`
	Layers  int64    `json:"num_hidden_layers"`
	Heads   int64    `json:"num_attention_heads"`
	KVHeads int64    `json:"num_key_value_heads"`
	Head    int64    `json:"head_dim"`
	Vocab   int64    `json:"vocab_size"`
	Context int64    `json:"max_position_embeddings"`
	Epsilon float64  `json:"rms_norm_eps"`
	Shared  bool     `json:"tie_word_embeddings"`
	Begin   *int64   `json:"bos_token_id"`
	Ends    tokenIDs `json:"eos_token_id"`

	Activation      string                     `json:"hidden_act"`
	GemmaActivation string                     `json:"hidden_activation"`
	AttentionBias   bool                       `json:"attention_bias"`
	MLPBias         bool                       `json:"mlp_bias"`
	Causal          bool                       `json:"is_causal"`
	Bidirectional   any                        `json:"use_bidirectional_attention"`
	PerLayer        map[string]json.RawMessage `json:"per_layer_config"`

	ropeSettings
	layerSettings
	mixedSettings
	deltaSettings
	clampSettings
	scales
	experts
}

// scales holds the keys that correspond to arch.Scales.
type scales struct {
	QueryScalar    float64  `json:"query_pre_attn_scalar"`
	AttnScale      float64  `json:"attention_multiplier"`
	EmbeddingScale float64  `json:"embedding_multiplier"`
	ResidualScale  float64  `json:"residual_multiplier"`
	LogitDivisor   float64  `json:"logits_scaling"`
	AttnSoftCap    *float64 `json:"attn_logit_softcapping"`
	LogitSoftCap   *float64 `json:"final_logit_softcapping"`
}

// experts holds the fields of a mixture of experts. Their number has two names.
type experts struct {
	Experts      int64   `json:"num_experts"`
	LocalExperts int64   `json:"num_local_experts"`
	Active       int64   `json:"num_experts_per_tok"`
	ExpertHidden int64   `json:"moe_intermediate_size"`
	SharedHidden int64   `json:"shared_expert_intermediate_size"`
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

// valueOr returns the value of a key, or the fallback if the key is null.
func valueOr(v *float64, fallback float64) float64 { return *cmp.Or(v, &fallback) }

// reads reports whether a key is one of the model type's own.
func (c *config) reads(key string) bool {
	_, ok := c.family.ModelTypes[c.ModelType][key]
	return ok
}

func readConfig(read ReadFunc) (c config, err error) {
	b, err := read.limited("config.json", maxConfigSize)
	if errors.Is(err, fs.ErrNotExist) {
		return c, fmt.Errorf("%w: the model has no config.json", gguf.ErrFormat)
	} else if err != nil {
		return c, err
	}
	if err = c.decode(textConfig(siglipTextConfig(b))); err == nil {
		c.KVHeads, c.Head = cmp.Or(c.KVHeads, c.Heads), cmp.Or(c.Head, c.Dim/max(c.Heads, 1))
		c.Experts, c.Hidden = cmp.Or(c.Experts, c.LocalExperts), cmp.Or(c.SharedHidden, c.Hidden)
		err = cmp.Or(c.checkRanges(), c.checkLayers())
	}
	if err == nil {
		err = cmp.Or(c.resolveMixed(), c.checkDeltaNet(), c.resolveClamped(), c.checkFeatures(), c.resolveRoPE())
	}
	if err != nil {
		return c, fmt.Errorf("config.json: %w: %v", gguf.ErrFormat, err)
	}
	return c, nil
}

func (c *config) decode(b []byte) error {
	var given map[string]json.RawMessage
	if err := cmp.Or(json.Unmarshal(b, &given), json.Unmarshal(b, &c.identity)); err != nil {
		return err
	}
	switch c.arch, c.family = arch.ForModelType(c.ModelType); {
	case c.arch == "":
		return fmt.Errorf("model_type is %.80q, want one of %s", c.ModelType, strings.Join(arch.ModelTypes(), ", "))
	case len(c.Classes) > 0 && !strings.HasSuffix(c.Classes[0], "ForCausalLM"):
		return fmt.Errorf("architectures names %.80q, want a causal language model", c.Classes[0])
	case c.Quantization != nil && (c.Quantization.Method != "mxfp4" || !c.family.ClampedExperts):
		return fmt.Errorf("the weights are quantised with %.80q, want F32, F16 or BF16", c.Quantization.Method)
	}
	keys := maps.Clone(commonKeys)
	maps.Copy(keys, c.family.ModelTypes[c.ModelType])
	for key := range keys {
		if v, ok := given[key]; ok {
			keys[key] = v
		}
	}
	merged, err := json.Marshal(keys)
	if !c.reads("sliding_window") && given["sliding_window"] != nil {
		_ = json.Unmarshal(given["sliding_window"], &c.strayWindow) // Only a number can be a window.
	}
	return cmp.Or(err, json.Unmarshal(merged, c))
}

func (c *config) checkRanges() error {
	if c.Heads <= 0 || c.Heads > maxDimension {
		return fmt.Errorf("num_attention_heads gives %d heads, want 1 to %d", c.Heads, maxDimension)
	}
	for _, size := range []struct {
		key string
		n   int64
	}{
		{"hidden_size", c.Dim}, {"intermediate_size", c.Hidden}, {"num_hidden_layers", c.Layers}, {"head_dim", c.Head},
		{"num_key_value_heads", c.KVHeads}, {"vocab_size", c.Vocab}, {"max_position_embeddings", c.Context},
	} {
		if size.n <= 0 || size.n > maxDimension {
			return fmt.Errorf("%s is missing or out of range: %d, want 1 to %d", size.key, size.n, maxDimension)
		}
	}
	factors := map[string]float64{
		"query_pre_attn_scalar": c.QueryScalar, "attention_multiplier": c.AttnScale, "logits_scaling": c.LogitDivisor,
		"embedding_multiplier": c.EmbeddingScale, "residual_multiplier": c.ResidualScale,
		"attn_logit_softcapping": valueOr(c.AttnSoftCap, 1), "final_logit_softcapping": valueOr(c.LogitSoftCap, 1),
	}
	for _, key := range slices.Sorted(maps.Keys(factors)) {
		if c.reads(key) && factors[key] <= 0 { // In GGUF, zero means that there is no factor.
			return fmt.Errorf("%s is %v, want a positive number", key, factors[key])
		}
	}
	return nil
}

// checkFeatures rejects settings that GGUF cannot express, with which the model would run but compute something else.
func (c *config) checkFeatures() error {
	key, activation, want := "hidden_act", c.Activation, []string{"silu", "swish"}
	if c.reads("hidden_activation") {
		key, activation, want = "hidden_activation", c.GemmaActivation, []string{"gelu_pytorch_tanh", "gelu_new"}
	} else if c.family.GeGLU { // The first Gemma models say gelu, and mean its tanh approximation.
		want = []string{"gelu_pytorch_tanh", "gelu_new", "gelu"}
	}
	switch {
	case !slices.Contains(want, activation):
		return fmt.Errorf("%s is %.80q, want %s", key, activation, want[0])
	case !c.Causal || c.Bidirectional != nil && c.Bidirectional != false && c.Bidirectional != "vision":
		return errors.New("is_causal or use_bidirectional_attention lets tokens see later ones, which is not supported")
	case len(c.PerLayer) > 0:
		return errors.New("per_layer_config is not supported")
	case c.reads("norm_topk_prob") && !c.Normalized:
		return errors.New("a mixture of experts needs norm_topk_prob")
	case c.SparseEvery > 1 || len(c.DenseLayers) > 0:
		return errors.New("decoder_sparse_step and mlp_only_layers must give every layer experts")
	case c.Experts > 0 && (c.Active < 1 || c.Active > c.Experts):
		return fmt.Errorf("num_experts_per_tok is %d, want 1 to %d", c.Active, c.Experts)
	}
	return nil
}

// attentionScale returns the factor of the attention scores, or zero if the architecture implies it.
func (c *config) attentionScale() float64 {
	implied := c.Head
	if c.Layers == int64(c.family.Layers27B) {
		implied = c.Dim / c.Heads
	}
	if c.QueryScalar != 0 && c.QueryScalar != float64(implied) {
		return 1 / math.Sqrt(c.QueryScalar)
	}
	return c.AttnScale
}

// values returns the configuration as GGUF metadata.
func (c *config) values() map[string]any {
	own := map[string]any{
		"embedding_length": c.Dim, "feed_forward_length": c.Hidden, "block_count": c.Layers, "vocab_size": c.Vocab,
		"context_length": c.Context, "attention.head_count": c.Heads, "attention.head_count_kv": c.KVHeads,
		"attention.key_length": c.Head, "attention.value_length": c.Head, "attention.scale": c.attentionScale(),
		"expert_count": c.Experts, "expert_used_count": c.Active, "expert_feed_forward_length": c.ExpertHidden,
		"embedding_scale": c.EmbeddingScale, "residual_scale": c.ResidualScale, "logit_scale": c.LogitDivisor,
		"attn_logit_softcapping": valueOr(c.AttnSoftCap, 0), "final_logit_softcapping": valueOr(c.LogitSoftCap, 0),
	}
	c.addLayers(own)
	c.addRoPE(own)
	if c.family.SizesByLayer {
		c.addMixed(own)
	}
	if c.family.LinearAttention {
		c.addDeltaSettings(own)
	}
	maps.DeleteFunc(own, func(name string, v any) bool { // A zero is needed only to override a default.
		return (v == int64(0) || v == 0.0) && c.family.Defaults[name] == nil
	})
	own["attention.layer_norm_rms_epsilon"] = c.Epsilon
	values := map[string]any{"general.architecture": c.arch}
	for name, v := range own {
		if x, ok := v.(float64); ok {
			v = float64(float32(x)) // GGUF stores float32.
		}
		values[c.arch+"."+name] = v
	}
	return values
}
