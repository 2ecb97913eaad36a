package huggingface

import (
	"cmp"
	"encoding/json"
	"fmt"
	"strings"
)

// config is what is read of config.json.
type config struct {
	Family  string  `json:"model_type"`
	Dim     int64   `json:"hidden_size"`
	Hidden  int64   `json:"intermediate_size"`
	Layers  int64   `json:"num_hidden_layers"`
	Heads   int64   `json:"num_attention_heads"`
	KVHeads int64   `json:"num_key_value_heads"`
	Head    int64   `json:"head_dim"`
	Vocab   int64   `json:"vocab_size"`
	Context int64   `json:"max_position_embeddings"`
	Epsilon float64 `json:"rms_norm_eps"`
	Base    float64 `json:"rope_theta"`
	Scaling rope    `json:"rope_scaling"`
	Rope    rope    `json:"rope_parameters"` // where newer files have both
	Shared  bool    `json:"tie_word_embeddings"`
	Begin   *int64  `json:"bos_token_id"`
	Ends    tokens  `json:"eos_token_id"`
}

// rope says how positions turn heads.
type rope struct {
	Base float64 `json:"rope_theta"`
	Type string  `json:"rope_type"`
	Old  string  `json:"type"`
}

// tokens may be one in a file, or several.
type tokens []int64

func (t *tokens) UnmarshalJSON(b []byte) error {
	if json.Unmarshal(b, (*[]int64)(t)) == nil {
		return nil
	}
	*t = make(tokens, 1)
	return json.Unmarshal(b, &(*t)[0])
}

const widest = 1 << 20 // of all sizes

func readConfig(b []byte) (c config, err error) {
	if err := json.Unmarshal(b, &c); err != nil {
		return c, err
	}
	c.KVHeads, c.Base = cmp.Or(c.KVHeads, c.Heads), cmp.Or(c.Base, c.Rope.Base, 10000)
	scaling := cmp.Or(c.Scaling.Type, c.Scaling.Old, c.Rope.Type, "default")
	switch {
	case c.Family != "llama":
		return c, fmt.Errorf("its model_type is %q, want llama", c.Family)
	case c.Heads <= 0 || c.Heads > widest || c.KVHeads <= 0 || c.KVHeads > widest || c.Vocab <= 0 || c.Vocab > widest:
		return c, fmt.Errorf("%d heads, %d of keys, and %d tokens", c.Heads, c.KVHeads, c.Vocab)
	case scaling != "default":
		return c, fmt.Errorf("it scales positions by %.80q: convert the model to GGUF", scaling)
	}
	return c, nil
}

// values are what a GGUF file says of the model.
func (c config) values() map[string]any {
	short := func(x float64) float64 { return float64(float32(x)) } // as GGUF files have it
	v := map[string]any{"general.architecture": "llama", "llama.attention.layer_norm_rms_epsilon": short(c.Epsilon), "llama.rope.freq_base": short(c.Base)}
	for name, n := range map[string]int64{
		"embedding_length": c.Dim, "feed_forward_length": c.Hidden, "block_count": c.Layers, "context_length": c.Context,
		"attention.head_count": c.Heads, "attention.head_count_kv": c.KVHeads, "attention.key_length": cmp.Or(c.Head, c.Dim/c.Heads),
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

// turns returns how many heads the rows of a tensor are whose elements positions turn, else 0.
func (c config) turns(name string) uint64 {
	switch {
	case strings.Contains(name, ".attn_q."):
		return uint64(c.Heads)
	case strings.Contains(name, ".attn_k."):
		return uint64(c.KVHeads)
	}
	return 0
}
