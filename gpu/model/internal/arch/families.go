// Package arch describes the architectures of decoder-only language models.
//
// Conversion and package decoder work from the table in this file, so a relative of Llama needs only an entry
// there. Metadata and tensors that the description does not cover are refused by name. All files may be untrusted.
package arch

import (
	"maps"
	"slices"
)

// A Family holds what is known of a GGUF architecture without reading a file. The zero value describes Llama.
type Family struct {
	NeoXRoPE        bool // see Config.Halves
	Norms           NormPlacement
	NormOffset      bool // Hugging Face checkpoints store each norm's weight minus one
	WideQKNorm      bool // the QK norm spans all heads of a token
	FusedGateUp     bool // one tensor holds the gate and up projections
	GeGLU           bool // the gate's activation is GELU instead of SiLU
	ScaledEmbedding bool // embeddings are multiplied by sqrt(Dim)
	PlainLocalRoPE  bool // RoPE scaling does not apply to sliding-window layers
	// With SizesByLayer, each layer has its own Sizes, and may share the KV cache of another or have an embedding.
	SizesByLayer     bool
	ValueNorm        bool // values are normalized like queries and keys, and a layer may use its keys as values
	OutputScale      bool // a learned factor may multiply each layer's result
	ParallelExperts  bool // the experts run beside a dense network, and each side has its own norms
	ProportionalRoPE bool // transformers reads the RoPE type in which only the fastest pairs rotate
	PartialRoPE      bool // transformers reads partial_rotary_factor
	LinearAttention  bool // most layers have a gated delta network in place of attention
	GatedAttention   bool // each query head is followed by a sigmoid gate for its output
	Sinks            bool // each head has a learned score that weights no value
	SharedExpert     bool // a dense network with a sigmoid gate runs beside the experts
	ClampedExperts   bool // the experts have biases, and the activation that SwiGLULimit and SwiGLUAlpha describe
	// FFNNorm is the name of the feed-forward network's norm, if that is not ffn_norm.
	FFNNorm string
	// Layers27B is the depth by which Gemma's 27B models are recognised. They scale attention by 1/sqrt(Dim/Heads).
	Layers27B int
	// RoPESwitch names a GGUF key that turns RoPE off if it is false.
	RoPESwitch string

	// Defaults holds the values of the GGUF keys that a file omits. Unused lists the keys that have no effect in the
	// family's reference implementation. Both leave out the architecture's name.
	Defaults map[string]any
	Unused   []string
	// ModelTypes has an entry for each model_type of Hugging Face that converts to this architecture.
	ModelTypes map[string]Keys
}

// Keys lists the keys of config.json that transformers reads for a model type, with their defaults. It leaves out those
// that package huggingface reads for every model, unless the default differs.
type Keys map[string]any

// A NormPlacement says where a layer has its RMSNorms.
type NormPlacement int

// Attention and the feed-forward network have a norm of their input, of their output, or of both.
const (
	PreNorm NormPlacement = iota
	PostNorm
	SandwichNorm
)

// ClampedExperts compute g·sigmoid(SwiGLUAlpha·g)·(u + 1), where g is at most SwiGLULimit and so is the magnitude of u.
const (
	SwiGLUAlpha = 1.702
	SwiGLULimit = 7
)

const tanhGELU = "gelu_pytorch_tanh"

var families = map[string]Family{
	"llama": {ModelTypes: map[string]Keys{
		"llama":     {"attention_bias": false, "mlp_bias": false},
		"mistral":   {"num_key_value_heads": 8, "sliding_window": 4096, "layer_types": nil},
		"ministral": {"num_key_value_heads": 8, "sliding_window": 4096, "layer_types": nil},
		"mixtral": {"num_key_value_heads": 8, "rms_norm_eps": 1e-5, "rope_theta": 1e6, "sliding_window": nil,
			"num_local_experts": 8, "num_experts": nil, "num_experts_per_tok": 2},
	}},
	"smollm3": {
		Defaults: map[string]any{"attention.rope_pattern": int64(4)},
		ModelTypes: map[string]Keys{"smollm3": {"num_key_value_heads": 4, "rope_theta": 2e6, "tie_word_embeddings": true,
			"attention_bias": false, "mlp_bias": false, "no_rope_layers": nil, "no_rope_layer_interval": 4,
			"use_sliding_window": false, "sliding_window": nil, "layer_types": nil}},
	},
	"granite": {
		RoPESwitch: "rope.scaling.finetuned",
		ModelTypes: map[string]Keys{"granite": {"attention_bias": false, "mlp_bias": false,
			"embedding_multiplier": 1, "attention_multiplier": 1, "residual_multiplier": 1, "logits_scaling": 1}},
	},
	"olmo2": {
		NeoXRoPE: true, Norms: PostNorm, WideQKNorm: true, PlainLocalRoPE: true,
		Defaults: map[string]any{"attention.sliding_window_pattern": int64(4)},
		ModelTypes: map[string]Keys{
			"olmo2": {"rms_norm_eps": 1e-5, "attention_bias": false},
			"olmo3": {"rms_norm_eps": 1e-5, "attention_bias": false, "rope_theta": 5e5, "sliding_window": 4096,
				"layer_types": nil},
		},
	},
	"qwen2": {
		NeoXRoPE: true,
		ModelTypes: map[string]Keys{"qwen2": {
			"use_sliding_window": false, "sliding_window": 4096, "max_window_layers": 28, "layer_types": nil}},
	},
	"qwen3": {
		NeoXRoPE: true,
		ModelTypes: map[string]Keys{"qwen3": {"head_dim": 128, "attention_bias": false,
			"use_sliding_window": false, "sliding_window": 4096, "max_window_layers": 28, "layer_types": nil}},
	},
	"qwen3moe": {
		NeoXRoPE: true,
		ModelTypes: map[string]Keys{"qwen3_moe": {"num_key_value_heads": 4, "attention_bias": false,
			"use_sliding_window": false, "sliding_window": 4096,
			"num_local_experts": 128, "num_experts": nil, "num_experts_per_tok": 8, "moe_intermediate_size": 768,
			"norm_topk_prob": false, "decoder_sparse_step": 1, "mlp_only_layers": nil}},
	},
	"qwen35": qwen35("qwen3_5_text", Keys{"num_key_value_heads": 4}),
	"qwen35moe": qwen35("qwen3_5_moe_text", Keys{"num_key_value_heads": 2, "num_experts": 256, "num_experts_per_tok": 8,
		"moe_intermediate_size": 512, "shared_expert_intermediate_size": 512}),
	"gpt-oss": {
		NeoXRoPE: true, Sinks: true, ClampedExperts: true, FFNNorm: "post_attention_norm",
		Defaults: map[string]any{"attention.sliding_window_pattern": int64(2), "rope.scaling.yarn_truncate": false},
		ModelTypes: map[string]Keys{"gpt_oss": {"num_key_value_heads": 8, "head_dim": 64, "rms_norm_eps": 1e-5,
			"attention_bias": true, "sliding_window": 128, "layer_types": nil, "rope_theta": 15e4,
			"num_local_experts": 128, "num_experts": nil, "num_experts_per_tok": 4,
			"swiglu_alpha": SwiGLUAlpha, "swiglu_limit": SwiGLULimit}},
	},
	"phi3": {
		NeoXRoPE: true, FusedGateUp: true, PartialRoPE: true,
		ModelTypes: map[string]Keys{"phi3": {
			"rms_norm_eps": 1e-5, "sliding_window": nil, "original_max_position_embeddings": 4096}},
	},
	"gemma": {
		NeoXRoPE: true, NormOffset: true, GeGLU: true, ScaledEmbedding: true,
		ModelTypes: map[string]Keys{"gemma": {"head_dim": 256, "tie_word_embeddings": true, "attention_bias": false,
			"hidden_act": tanhGELU, "use_bidirectional_attention": false}},
	},
	"gemma2": {
		NeoXRoPE: true, Norms: SandwichNorm, NormOffset: true, GeGLU: true, ScaledEmbedding: true, Layers27B: 46,
		Defaults: map[string]any{"attention.sliding_window": int64(4096), "attention.sliding_window_pattern": int64(2),
			"attn_logit_softcapping": 50.0, "final_logit_softcapping": 30.0},
		ModelTypes: map[string]Keys{"gemma2": {"num_key_value_heads": 4, "head_dim": 256, "tie_word_embeddings": true,
			"attention_bias": false, "hidden_activation": tanhGELU, "use_bidirectional_attention": false,
			"query_pre_attn_scalar": 256, "sliding_window": 4096, "layer_types": nil,
			"attn_logit_softcapping": 50, "final_logit_softcapping": 30}},
	},
	"gemma3": {
		NeoXRoPE: true, Norms: SandwichNorm, NormOffset: true, GeGLU: true, ScaledEmbedding: true, Layers27B: 62,
		PlainLocalRoPE: true,
		Defaults:       map[string]any{"attention.sliding_window_pattern": int64(6), "rope.freq_base_swa": 1e4},
		Unused:         []string{"attn_logit_softcapping"},
		ModelTypes: map[string]Keys{"gemma3_text": {"num_key_value_heads": 4, "head_dim": 256, "tie_word_embeddings": true,
			"attention_bias": false, "hidden_activation": tanhGELU, "use_bidirectional_attention": false,
			"query_pre_attn_scalar": 256, "sliding_window": 4096, "layer_types": nil, "sliding_window_pattern": 6,
			"rope_theta": 1e6, "rope_local_base_freq": 1e4, "final_logit_softcapping": nil}},
	},
	"gemma4": {
		NeoXRoPE: true, Norms: SandwichNorm, GeGLU: true, ScaledEmbedding: true, PlainLocalRoPE: true,
		SizesByLayer: true, ValueNorm: true, OutputScale: true, ParallelExperts: true, ProportionalRoPE: true,
		Defaults: map[string]any{"attention.sliding_window_pattern": int64(6), "rope.freq_base_swa": 1e4,
			"attention.scale": 1.0, "embedding_length_per_layer_input": int64(0)},
		ModelTypes: map[string]Keys{"gemma4_text": {"num_key_value_heads": 4, "head_dim": 256, "tie_word_embeddings": true,
			"attention_bias": false, "hidden_activation": tanhGELU, "use_bidirectional_attention": nil,
			"sliding_window": 512, "layer_types": nil, "final_logit_softcapping": nil,
			"global_head_dim": 512, "num_global_key_value_heads": nil, "attention_k_eq_v": false,
			"num_kv_shared_layers": 0, "use_double_wide_mlp": false, "hidden_size_per_layer_input": 256,
			"enable_moe_block": false, "num_experts": nil, "top_k_experts": nil, "moe_intermediate_size": nil},
			// The unified models have neither per-layer embeddings nor experts.
			"gemma4_unified_text": {"num_key_value_heads": 4, "head_dim": 256, "tie_word_embeddings": true,
				"attention_bias": false, "hidden_activation": tanhGELU, "use_bidirectional_attention": "vision",
				"sliding_window": 1024, "layer_types": nil, "final_logit_softcapping": nil,
				"global_head_dim": 512, "num_global_key_value_heads": nil, "attention_k_eq_v": false,
				"num_kv_shared_layers": 0, "use_double_wide_mlp": false}},
	},
}

// qwen35 describes Qwen 3.5, or its mixture of experts, given the keys in which the two differ.
func qwen35(modelType string, keys Keys) Family {
	maps.Copy(keys, Keys{"head_dim": 256, "attention_bias": false, "partial_rotary_factor": 0.25, "layer_types": nil,
		"full_attention_interval": 4, "linear_conv_kernel_dim": 4, "linear_key_head_dim": 128,
		"linear_value_head_dim": 128, "linear_num_key_heads": 16, "linear_num_value_heads": 32})
	return Family{
		NeoXRoPE: true, NormOffset: true, PartialRoPE: true, LinearAttention: true, GatedAttention: true,
		SharedExpert: keys["num_experts"] != nil, FFNNorm: "post_attention_norm",
		Defaults: map[string]any{"full_attention_interval": int64(4)}, ModelTypes: map[string]Keys{modelType: keys},
	}
}

// ForModelType returns the architecture to which a model_type converts. The name is empty if there is none.
func ForModelType(modelType string) (name string, f Family) {
	for name, f := range families {
		if f.ModelTypes[modelType] != nil {
			return name, f
		}
	}
	return "", Family{}
}

// ModelTypes returns the supported values of model_type, sorted.
func ModelTypes() (all []string) {
	for _, f := range families {
		all = slices.AppendSeq(all, maps.Keys(f.ModelTypes))
	}
	slices.Sort(all)
	return all
}

// AllButEvery returns a flag for each layer, which is false for every nth. If n is zero, all are true.
func AllButEvery(n, layers int) []bool {
	flags := make([]bool, layers)
	for i := range flags {
		flags[i] = n == 0 || (i+1)%n != 0
	}
	return flags
}
