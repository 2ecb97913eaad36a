package arch

import (
	"cmp"
	"fmt"
	"math"

	"idlemesh/gpu/model/gguf"
)

// A Config holds the hyperparameters of a model. The comments give their names in Hugging Face's config.json.
type Config struct {
	Dim     int // hidden_size
	Hidden  int // intermediate_size
	Layers  int // num_hidden_layers
	Heads   int // num_attention_heads
	KVHeads int // num_key_value_heads
	Head    int // head_dim
	Vocab   int // vocab_size
	Context int // max_position_embeddings

	Epsilon float64 // rms_norm_eps
	Base    float64 // rope_theta
	// Halves selects GPT-NeoX style RoPE, which pairs the two halves of a head instead of adjacent elements.
	Halves bool
	Shared bool // tie_word_embeddings
	// Version is the version of a llama2.c checkpoint.
	Version int
	// Group is the quantization group size of a llama2.c checkpoint of version 2, and zero otherwise.
	Group int
}

const maxDimension = 1 << 20

// Validate checks that the sizes are consistent and within limits.
func (c Config) Validate() error {
	for _, v := range [...]int{c.Dim, c.Hidden, c.Layers, c.Heads, c.KVHeads, c.Head, c.Vocab, c.Context} {
		if v <= 0 || v > maxDimension {
			return fmt.Errorf("model: %w: dimension %d is out of range in %+v", gguf.ErrFormat, v, c)
		}
	}
	if c.Layers > 1<<12 {
		return fmt.Errorf("model: %w: %d layers exceed the limit of 4096", gguf.ErrFormat, c.Layers)
	}
	if c.Head%2 != 0 || c.Head*c.Heads > maxDimension || c.Heads%c.KVHeads != 0 {
		return fmt.Errorf("model: %w: invalid attention shape: %d heads of size %d with %d KV heads",
			gguf.ErrFormat, c.Heads, c.Head, c.KVHeads)
	}
	return nil
}

func readConfig(f *gguf.File, md *metadata) (c Config, err error) {
	required := func(key string) int {
		if md.unread[key] == nil {
			md.refuse(key, "is missing")
		}
		return md.int(key, 0)
	}
	const epsilon = "attention.layer_norm_rms_epsilon"
	_, err = gguf.Get[float64](f, md.prefix+epsilon)
	c.Epsilon = md.float(epsilon, 0)
	c.Dim, c.Hidden, c.Layers = required("embedding_length"), required("feed_forward_length"), required("block_count")
	c.Heads, c.Context = required("attention.head_count"), required("context_length")
	c.Base = md.float("rope.freq_base", 10000)
	c.KVHeads = md.int("attention.head_count_kv", c.Heads)
	c.Head = md.int("attention.key_length", c.Dim/max(c.Heads, 1))
	tokens, _ := f.Values["tokenizer.ggml.tokens"].([]string)
	c.Vocab = len(tokens) // The first file of a split model may not have the embedding.
	if t := f.Tensors["token_embd.weight"]; len(t.Shape) == 2 {
		c.Vocab = int(min(t.Shape[1], math.MaxInt32))
	}
	_, hasLMHead := f.Tensors["output.weight"]
	c.Shared = !hasLMHead
	return c, cmp.Or(err, md.err, c.Validate())
}
