package huggingface

import (
	"cmp"
	"fmt"
	"regexp"
	"strconv"
	"strings"

	"idlemesh/gpu/model/internal/arch"
)

// ggufNames maps Hugging Face module names to GGUF names, both without the layer prefix and the expert's number.
var ggufNames = map[string]string{
	"model.embed_tokens":          "token_embd",
	"model.norm":                  "output_norm",
	"lm_head":                     "output",
	"input_layernorm":             "attn_norm",
	"post_attention_layernorm":    "ffn_norm", // See ggufName for models with post-norms.
	"pre_feedforward_layernorm":   "ffn_norm",
	"post_feedforward_layernorm":  "post_ffw_norm",
	"self_attn.q_proj":            "attn_q",
	"self_attn.k_proj":            "attn_k",
	"self_attn.v_proj":            "attn_v",
	"self_attn.qkv_proj":          "attn_qkv",
	"self_attn.o_proj":            "attn_output",
	"self_attn.q_norm":            "attn_q_norm",
	"self_attn.k_norm":            "attn_k_norm",
	"mlp.gate_proj":               "ffn_gate",
	"mlp.up_proj":                 "ffn_up",
	"mlp.gate_up_proj":            "ffn_up",
	"mlp.down_proj":               "ffn_down",
	"mlp.gate":                    "ffn_gate_inp",
	"mlp.experts.gate_proj":       "ffn_gate_exps",
	"mlp.experts.up_proj":         "ffn_up_exps",
	"mlp.experts.down_proj":       "ffn_down_exps",
	"block_sparse_moe.gate":       "ffn_gate_inp",
	"block_sparse_moe.experts.w1": "ffn_gate_exps",
	"block_sparse_moe.experts.w3": "ffn_up_exps",
	"block_sparse_moe.experts.w2": "ffn_down_exps",

	"model.embed_tokens_per_layer":     "per_layer_token_embd",
	"model.per_layer_model_projection": "per_layer_model_proj",
	"model.per_layer_projection_norm":  "per_layer_proj_norm",
	"per_layer_input_gate":             "inp_gate",
	"per_layer_projection":             "proj",
	"post_per_layer_input_norm":        "post_norm",
	"router.proj":                      "ffn_gate_inp",
	"pre_feedforward_layernorm_2":      "pre_ffw_norm_2",
	"post_feedforward_layernorm_1":     "post_ffw_norm_1",
	"post_feedforward_layernorm_2":     "post_ffw_norm_2",

	"linear_attn.in_proj_qkv":     "attn_qkv",
	"linear_attn.in_proj_z":       "attn_gate",
	"linear_attn.in_proj_a":       "ssm_alpha",
	"linear_attn.in_proj_b":       "ssm_beta",
	"linear_attn.conv1d":          "ssm_conv1d",
	"linear_attn.norm":            "ssm_norm",
	"linear_attn.out_proj":        "ssm_out",
	"mlp.shared_expert.gate_proj": "ffn_gate_shexp",
	"mlp.shared_expert.up_proj":   "ffn_up_shexp",
	"mlp.shared_expert.down_proj": "ffn_down_shexp",
	"mlp.shared_expert_gate":      "ffn_gate_inp_shexp",
	"mlp.router":                  "ffn_gate_inp",
}

// bareNames is like ggufNames for the tensors of a layer that are neither a module's weight nor its bias.
var bareNames = map[string]string{
	"layer_scalar":            "layer_output_scale.weight",
	"router.scale":            "ffn_gate_inp.scale",
	"router.per_expert_scale": "ffn_down_exps.scale",
	"experts.gate_up_proj":    "ffn_gate_up_exps.weight",
	"experts.down_proj":       "ffn_down_exps.weight",

	"linear_attn.A_log":        "ssm_a",
	"linear_attn.dt_bias":      "ssm_dt.bias",
	"self_attn.sinks":          "attn_sinks.weight",
	"mlp.experts.gate_up_proj": "ffn_gate_up_exps.weight",
	"mlp.experts.down_proj":    "ffn_down_exps.weight",

	// The method addClampedExperts gives these their final names.
	"mlp.experts.gate_up_proj_bias":   "ffn_gate_up_exps.bias",
	"mlp.experts.gate_up_proj_blocks": "ffn_gate_up_exps.blocks",
	"mlp.experts.gate_up_proj_scales": "ffn_gate_up_exps.scales",
	"mlp.experts.down_proj_bias":      "ffn_down_exps.bias",
	"mlp.experts.down_proj_blocks":    "ffn_down_exps.blocks",
	"mlp.experts.down_proj_scales":    "ffn_down_exps.scales",
}

var (
	layerName = regexp.MustCompile(`^model\.layers\.(\d{1,5})\.(.+)$`)
	// RoPE's frequencies are computed from the config, and text needs neither multi-token prediction nor an encoder of
	// images or audio.
	unneeded = regexp.MustCompile(
		`\.rotary_emb\.inv_freq$|^mtp\.|^model\.(mtp|visual|(vision|audio)_tower|embed_(vision|audio)|vision_embedder)\.`)
)

var tensorName = regexp.MustCompile(
	`^(?:model\.layers\.(\d{1,5})\.)?(?:(.+\.experts\.)(\d{1,4})\.)?(.+)\.(weight|bias)$`)

// ggufName returns the GGUF name of a tensor, and the number of its expert or zero.
func (c *config) ggufName(original string) (name string, expert int, err error) {
	original = strings.Replace(original, "model.language_model.", "model.", 1)
	if m := layerName.FindStringSubmatch(original); m != nil && bareNames[m[2]] != "" {
		return "blk." + m[1] + "." + bareNames[m[2]], 0, nil
	}
	m := tensorName.FindStringSubmatch(original)
	if m == nil || ggufNames[m[2]+m[4]] == "" || m[3] != "" && (c.family.ParallelExperts || c.family.ClampedExperts) {
		return "", 0, fmt.Errorf("it is not part of a %s model", c.ModelType)
	}
	name = ggufNames[m[2]+m[4]]
	if c.family.Norms != arch.PreNorm && m[4] == "post_attention_layernorm" {
		name = "post_attention_norm"
	} else if name == "ffn_norm" {
		name = cmp.Or(c.family.FFNNorm, name)
	}
	if m[5] == "bias" && !c.hasBias(name) {
		return "", 0, fmt.Errorf("a %s model with these values of attention_bias and mlp_bias has no such bias", c.ModelType)
	}
	if m[1] != "" {
		name = "blk." + m[1] + "." + name
	}
	expert, _ = strconv.Atoi(cmp.Or(m[3], "0")) // The pattern allows only digits.
	return name + "." + m[5], expert, nil
}

// hasBias reports whether transformers gives a bias to the module with a GGUF name.
func (c *config) hasBias(module string) bool {
	if c.ModelType == "qwen2" {
		return module == "attn_q" || module == "attn_k" || module == "attn_v"
	}
	return c.AttentionBias && strings.HasPrefix(module, "attn_") ||
		(c.MLPBias || c.family.ClampedExperts) && strings.HasPrefix(module, "ffn_")
}
