package llm

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"

	"idlemesh/gpu/model/gguf"
)

// An architecture holds the properties of a model family that GGUF files omit or only optionally state.
type architecture struct {
	neoxRoPE    bool // see Config.Halves
	fusedGateUp bool // one tensor holds the gate and up projections
	gemma       bool // scaled embeddings, GeGLU, and an RMSNorm after each sublayer

	// These fields configure sliding-window attention. The first is a layer interval N: every Nth layer attends to
	// all tokens. The second is the number of recent tokens to which the other layers attend.
	globalEvery, window int
	windowRoPEBase      float64 // RoPE base of sliding-window layers; zero means Config.Base

	attnSoftCap, logitSoftCap float64
	// layers27B is the number of layers in the family's 27B model. It is used to recognise that model, which is a
	// special case: it scales attention scores by 1/sqrt(Dim/Heads).
	layers27B int
}

var architectures = map[string]architecture{
	"llama":    {},
	"qwen2":    {neoxRoPE: true},
	"qwen3":    {neoxRoPE: true},
	"qwen3moe": {neoxRoPE: true},
	"phi3":     {neoxRoPE: true, fusedGateUp: true},
	"gemma2": {
		neoxRoPE: true, gemma: true, globalEvery: 2, window: 4096, attnSoftCap: 50, logitSoftCap: 30, layers27B: 46,
	},
	"gemma3": {neoxRoPE: true, gemma: true, globalEvery: 6, windowRoPEBase: 10000, layers27B: 62},
}

// A variant holds the differences between a model and Llama 2 that Config does not express.
type variant struct {
	architecture
	attnScale float64 // zero means 1/sqrt(Head)
	rope      ropeConfig
	// A mixture of experts routes each token to activeExperts of its experts. Config.Hidden is the width of one.
	experts, activeExperts int
}

// slidingWindow returns the attention window of a layer in tokens, or zero for global attention.
func (v *variant) slidingWindow(layer int) int {
	if v.globalEvery > 0 && (layer+1)%v.globalEvery == 0 {
		return 0
	}
	return v.window
}

// metadata reads the GGUF keys that start with the name of the file's architecture.
type metadata struct {
	f    *gguf.File
	arch string
}

func (md metadata) int(key string, fallback int) int {
	if n, ok := md.f.Values[md.arch+"."+key].(int64); ok {
		return int(min(max(n, 0), math.MaxInt32))
	}
	return fallback
}

func (md metadata) float(key string, fallback float64) float64 {
	if v, ok := md.f.Values[md.arch+"."+key].(float64); ok {
		return v
	}
	return fallback
}

// ConfigOf returns the hyperparameters of a GGUF model, for use in training. It rejects a model that needs features
// beyond those that Config and RoPEFactors can express.
func ConfigOf(f *gguf.File) (Config, error) {
	c, v, err := readArchitecture(f)
	if err == nil && (v.gemma || v.fusedGateUp || v.rope.unrotated != 0 || v.rope.scale != 1 ||
		v.rope.attnFactor != 1 || v.experts > 0) {
		err = fmt.Errorf("model: %w: this %s model supports inference only; "+
			"train a dense llama, qwen2 or qwen3 model without YaRN or linear RoPE scaling",
			ErrFormat, f.Values["general.architecture"])
	}
	return c, err
}

func readArchitecture(f *gguf.File) (c Config, v variant, err error) {
	md, known := metadata{f: f}, false
	if md.arch, err = gguf.Get[string](f, "general.architecture"); err != nil {
		return c, v, err
	}
	if v.architecture, known = architectures[md.arch]; !known {
		return c, v, fmt.Errorf("model: %w: its architecture is %q, want one of %s",
			ErrFormat, md.arch, strings.Join(slices.Sorted(maps.Keys(architectures)), ", "))
	}
	if c, err = md.config(); err != nil {
		return c, v, err
	}
	v.experts, v.activeExperts = md.int("expert_count", 0), md.int("expert_used_count", 0)
	if v.experts > maxExperts || v.experts > 0 && (v.activeExperts == 0 || v.activeExperts > v.experts || v.gemma) {
		return c, v, fmt.Errorf("model: %w: invalid %s mixture of %d experts with %d active", ErrFormat, md.arch,
			v.experts, v.activeExperts)
	}
	c.Halves = v.neoxRoPE
	if v.gemma {
		v.window = md.int("attention.sliding_window", v.window)
		v.globalEvery = md.int("attention.sliding_window_pattern", v.globalEvery)
		v.windowRoPEBase = md.float("rope.freq_base_swa", v.windowRoPEBase)
		v.logitSoftCap = md.float("final_logit_softcapping", v.logitSoftCap)
	}
	if v.attnSoftCap != 0 {
		v.attnSoftCap = md.float("attn_logit_softcapping", v.attnSoftCap)
	}
	if c.Layers == v.layers27B {
		v.attnScale = 1 / math.Sqrt(float64(c.Dim/c.Heads))
	}
	v.rope, err = md.rope(c)
	return c, v, err
}

func (md metadata) config() (c Config, err error) {
	required := func(key string) int {
		_, missing := gguf.Get[int64](md.f, md.arch+"."+key)
		err = cmp.Or(err, missing)
		return md.int(key, 0)
	}
	c.Epsilon, err = gguf.Get[float64](md.f, md.arch+".attention.layer_norm_rms_epsilon")
	c.Dim, c.Hidden, c.Layers = required("embedding_length"), required("feed_forward_length"), required("block_count")
	c.Heads, c.Context = required("attention.head_count"), required("context_length")
	c.Hidden = md.int("expert_feed_forward_length", c.Hidden)
	c.Base = md.float("rope.freq_base", 10000)
	c.KVHeads = md.int("attention.head_count_kv", c.Heads)
	c.Head = md.int("attention.key_length", c.Dim/max(c.Heads, 1))
	tokens, _ := md.f.Values["tokenizer.ggml.tokens"].([]string)
	c.Vocab = len(tokens) // The first file of a split model may not have the embedding.
	if t := md.f.Tensors["token_embd.weight"]; len(t.Shape) == 2 {
		c.Vocab = int(min(t.Shape[1], math.MaxInt32))
	}
	_, hasLMHead := md.f.Tensors["output.weight"]
	c.Shared = !hasLMHead
	return c, cmp.Or(err, c.validate())
}
