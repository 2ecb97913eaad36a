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

// A family is what an architecture has that its files do not say, or need not.
type family struct {
	halves bool // as in Config
	fused  bool // one tensor holds the gate and the matrix up
	gemma  bool // embeddings are scaled, gates are GELU, and what a layer adds is normalised
	// Of so many layers the last sees all tokens, and the others a window.
	period, window     int
	windowBase         float64 // by which positions turn in those others, if not as in the last
	scoreCap, logitCap float64
	layers27B          int // the model of so many layers scales scores by Dim/Heads and not by Head
}

var families = map[string]family{
	"llama": {}, "qwen2": {halves: true}, "qwen3": {halves: true}, "phi3": {halves: true, fused: true},
	"gemma2": {halves: true, gemma: true, period: 2, window: 4096, scoreCap: 50, logitCap: 30, layers27B: 46},
	"gemma3": {halves: true, gemma: true, period: 6, windowBase: 10000, layers27B: 62},
}

// A design is how a model differs from Llama 2, beside its Config.
type design struct {
	family
	scale float64 // of scores; zero means 1/sqrt(Head)
	rope  rope
}

// settings are the values of a file that begin with the name of its architecture.
type settings struct {
	f    *gguf.File
	name string
}

func (s settings) size(key string, otherwise int) int {
	if n, ok := s.f.Values[s.name+"."+key].(int64); ok {
		return int(min(max(n, 0), math.MaxInt32))
	}
	return otherwise
}

func (s settings) number(key string, otherwise float64) float64 {
	if v, ok := s.f.Values[s.name+"."+key].(float64); ok {
		return v
	}
	return otherwise
}

// ConfigOf returns what a GGUF file says of its model. It refuses those that a Config and Factors
// do not say all of.
func ConfigOf(f *gguf.File) (Config, error) {
	c, d, err := describe(f)
	if err == nil && (d.gemma || d.fused || d.rope.rest != 0 || d.rope.stretch != 1 || d.rope.gain != 1) {
		err = fmt.Errorf("model: %w: only generate runs this %s: take a llama, qwen2 or qwen3 that does not scale positions",
			ErrFormat, f.Values["general.architecture"])
	}
	return c, err
}

func describe(f *gguf.File) (c Config, d design, err error) {
	s, known := settings{f: f}, false
	if s.name, err = gguf.Get[string](f, "general.architecture"); err != nil {
		return c, d, err
	}
	if d.family, known = families[s.name]; !known {
		return c, d, fmt.Errorf("model: %w: its architecture is %q, want one of %s", ErrFormat, s.name, strings.Join(slices.Sorted(maps.Keys(families)), ", "))
	}
	if n := s.size("expert_count", 0); n > 0 {
		return c, d, fmt.Errorf("model: %w: it is a mixture of %d experts, want a dense model", ErrFormat, n)
	}
	if c, err = s.config(); err != nil {
		return c, d, err
	}
	c.Halves = d.halves
	if d.gemma {
		d.window, d.period = s.size("attention.sliding_window", d.window), s.size("attention.sliding_window_pattern", d.period)
		d.windowBase = s.number("rope.freq_base_swa", d.windowBase)
		d.logitCap = s.number("final_logit_softcapping", d.logitCap)
	}
	if d.scoreCap != 0 {
		d.scoreCap = s.number("attn_logit_softcapping", d.scoreCap)
	}
	if c.Layers == d.layers27B {
		d.scale = 1 / math.Sqrt(float64(c.Dim/c.Heads))
	}
	d.rope, err = s.rope(c)
	return c, d, err
}

func (s settings) config() (c Config, err error) {
	needed := func(key string) int {
		_, missing := gguf.Get[int64](s.f, s.name+"."+key)
		err = cmp.Or(err, missing)
		return s.size(key, 0)
	}
	c.Epsilon, err = gguf.Get[float64](s.f, s.name+".attention.layer_norm_rms_epsilon")
	c.Dim, c.Hidden, c.Layers = needed("embedding_length"), needed("feed_forward_length"), needed("block_count")
	c.Heads, c.Context, c.Base = needed("attention.head_count"), needed("context_length"), s.number("rope.freq_base", 10000)
	c.KVHeads, c.Head = s.size("attention.head_count_kv", c.Heads), s.size("attention.key_length", c.Dim/max(c.Heads, 1))
	if t := s.f.Tensors["token_embd.weight"]; len(t.Shape) == 2 {
		c.Vocab = int(min(t.Shape[1], math.MaxInt32))
	}
	_, own := s.f.Tensors["output.weight"]
	c.Shared = !own
	return c, cmp.Or(err, c.check())
}

// windowOf returns how many tokens a layer sees, zero for all.
func (d design) windowOf(layer int) int {
	if d.period > 0 && (layer+1)%d.period == 0 {
		return 0
	}
	return d.window
}
