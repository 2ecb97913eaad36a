package huggingface

import (
	"cmp"
	"encoding/json"
	"fmt"
	"strings"
)

// config holds the fields of config.json that are used.
type config struct {
	Family  string   `json:"model_type"`
	Dim     int64    `json:"hidden_size"`
	Hidden  int64    `json:"intermediate_size"`
	Layers  int64    `json:"num_hidden_layers"`
	Heads   int64    `json:"num_attention_heads"`
	KVHeads int64    `json:"num_key_value_heads"`
	Head    int64    `json:"head_dim"`
	Vocab   int64    `json:"vocab_size"`
	Context int64    `json:"max_position_embeddings"`
	Epsilon float64  `json:"rms_norm_eps"`
	Base    float64  `json:"rope_theta"`
	Scaling rope     `json:"rope_scaling"`
	Rope    rope     `json:"rope_parameters"` // newer files store the base and scaling here
	Shared  bool     `json:"tie_word_embeddings"`
	Begin   *int64   `json:"bos_token_id"`
	Ends    tokenIDs `json:"eos_token_id"`
}

// rope holds the RoPE settings of config.json.
type rope struct {
	Base float64 `json:"rope_theta"`
	Type string  `json:"rope_type"`
	Old  string  `json:"type"`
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

func readConfig(b []byte) (c config, err error) {
	if err := json.Unmarshal(b, &c); err != nil {
		return c, err
	}
	c.KVHeads, c.Base = cmp.Or(c.KVHeads, c.Heads), cmp.Or(c.Base, c.Rope.Base, 10000)
	scaling := cmp.Or(c.Scaling.Type, c.Scaling.Old, c.Rope.Type, "default")
	switch {
	case c.Family != "llama":
		return c, fmt.Errorf("model_type is %q, want llama", c.Family)
	case c.Heads <= 0 || c.Heads > maxDimension || c.KVHeads <= 0 || c.KVHeads > maxDimension || c.Vocab <= 0 ||
		c.Vocab > maxDimension:
		return c, fmt.Errorf("%d heads, %d KV heads and a vocabulary size of %d: each must be between 1 and %d",
			c.Heads, c.KVHeads, c.Vocab, maxDimension)
	case scaling != "default":
		return c, fmt.Errorf("RoPE scaling %.80q is not supported here; convert the model to GGUF", scaling)
	}
	return c, nil
}

// values returns the configuration as GGUF metadata.
func (c config) values() map[string]any {
	short := func(x float64) float64 { return float64(float32(x)) } // GGUF stores float32.
	v := map[string]any{
		"general.architecture": "llama", "llama.attention.layer_norm_rms_epsilon": short(c.Epsilon),
		"llama.rope.freq_base": short(c.Base),
	}
	for name, n := range map[string]int64{
		"embedding_length": c.Dim, "feed_forward_length": c.Hidden, "block_count": c.Layers,
		"context_length":       c.Context,
		"attention.head_count": c.Heads, "attention.head_count_kv": c.KVHeads,
		"attention.key_length": cmp.Or(c.Head, c.Dim/c.Heads),
	} {
		v["llama."+name] = n
	}
	if c.Begin != nil {
		v["tokenizer.ggml.bos_token_id"] = *c.Begin
	}
	for i, name := range []string{"eos", "eot", "eom"} {
		if i < len(c.Ends) {
			v["tokenizer.ggml."+name+"_token_id"] = c.Ends[i]
		}
	}
	return v
}

// ropeHeads returns the number of heads of a query or key projection, and zero for any other tensor.
func (c config) ropeHeads(name string) uint64 {
	switch {
	case strings.Contains(name, ".attn_q."):
		return uint64(c.Heads)
	case strings.Contains(name, ".attn_k."):
		return uint64(c.KVHeads)
	}
	return 0
}
