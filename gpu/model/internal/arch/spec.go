package arch

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"

	"idlemesh/gpu/kernel"
	"idlemesh/gpu/model/gguf"
	"idlemesh/gpu/model/lora"
)

const maxExperts = 1 << 10

// A Spec describes the computation of one model.
type Spec struct {
	Config
	Family
	Scales
	// MinPass is the number of tokens of an image that attend to each other, and so must fit in one pass.
	MinPass int
	// Attention and Sizes have an entry for each layer.
	Attention []Attention
	Sizes     []Sizes
	// GlobalRoPE and LocalRoPE are the position embeddings of the layers without and with a sliding window.
	GlobalRoPE, LocalRoPE RoPE
	// A mixture of experts routes each token to ActiveExperts of its Experts. ExpertHidden is the width of one.
	Experts, ActiveExperts, ExpertHidden int

	Delta DeltaSizes
	// RoPESections divides the rotated pairs among the time, height and width of M-RoPE. For text, all three are the
	// token's position.
	RoPESections []int64

	SharedKV       int // see KVSource
	LayerEmbedding int // width of the per-layer embeddings, or zero
}

// Scales holds the constant factors and bounds of a model. Zero means that the model does not have one.
type Scales struct {
	EmbeddingScale float64
	AttnScale      float64 // replaces 1/sqrt(Head)
	ResidualScale  float64 // multiplies the output of each sublayer
	LogitDivisor   float64
	// A soft cap replaces x with cap·tanh(x/cap).
	AttnSoftCap, LogitSoftCap float64
}

// Attention describes how a layer attends.
type Attention struct {
	Window    int  // number of recent tokens that a token sees, including itself; zero means all
	Local     bool // the layer uses Spec.LocalRoPE
	NoPE      bool // the layer has no position embedding
	Recurrent bool // the layer has linear attention, and a state instead of a KV cache
}

// Llama returns the Spec of a Llama 2 model.
func Llama(c Config) *Spec {
	return &Spec{
		Config: c, Attention: make([]Attention, c.Layers), Sizes: c.uniformSizes(), GlobalRoPE: plainRoPE(c.Head, c.Base),
	}
}

// IsLlama reports whether Config and the RoPE factors in the file describe the model completely.
func (s *Spec) IsLlama() bool {
	r := s.GlobalRoPE
	return s.Norms == PreNorm && !s.GeGLU && !s.FusedGateUp && s.Scales == Scales{} && s.Experts == 0 &&
		!s.LinearAttention && r.rotated == s.Head && r.scale == 1 && r.attnFactor == 1 &&
		!slices.ContainsFunc(s.Attention, func(a Attention) bool { return a != Attention{} })
}

// AdapterLayout returns what package lora needs to convert the model's adapters from and to peft.
func (s *Spec) AdapterLayout() lora.Layout {
	l := lora.Layout{KeyHeads: s.Delta.KeyHeads, ValueHeads: s.Delta.ValueHeads, LinearHead: s.Delta.Head}
	if !s.Halves {
		l.InterleavedHead = s.Head
	}
	return l
}

// CheckKernels returns an error if the model's forward pass needs a kernel that the version lacks.
func (s *Spec) CheckKernels(v kernel.Version) error {
	if s.LinearAttention && !v.Has(kernel.DeltaRule) || s.Sinks && !v.Has(kernel.AttentionSinks) {
		return errors.New("this model needs version 6 of the kernel table; pass guest.KernelVersion()")
	}
	return nil
}

// Read returns the Spec of a GGUF model. It needs only the header of the first file.
func Read(f *gguf.File) (*Spec, error) {
	name, err := gguf.Get[string](f, "general.architecture")
	if err != nil {
		return nil, err
	}
	family, known := families[name]
	if !known {
		return nil, fmt.Errorf("model: %w: its architecture is %q, want one of %s",
			gguf.ErrFormat, name, strings.Join(slices.Sorted(maps.Keys(families)), ", "))
	}
	// This is the only key outside the architecture's own that changes what llama.cpp computes from the weights.
	if key := "prism.hadamard.version"; f.Values[key] != nil {
		return nil, fmt.Errorf("model: %w: rotated weights (%s) are not supported", gguf.ErrFormat, key)
	}
	md, s := newMetadata(f, name, family), &Spec{Family: family}
	var lists sizeLists
	if s.SizesByLayer {
		lists = sizeLists{md.takeList("attention.head_count_kv"), md.takeList("feed_forward_length")}
	}
	if key := "expert_shared_feed_forward_length"; s.SharedExpert && md.unread[key] != nil {
		md.unread["feed_forward_length"] = int64(md.int(key, 0))
	}
	md.dropPredictionLayers()
	if s.Config, err = readConfig(f, md); err != nil {
		return nil, err
	}
	s.Halves, s.Sizes = s.NeoXRoPE, s.uniformSizes()
	s.readScales(md)
	s.readAttention(md)
	s.readRoPE(md)
	s.readExperts(md)
	if s.SizesByLayer {
		s.readSizesByLayer(md, lists)
	}
	if s.LinearAttention {
		s.readLinearAttention(md)
	}
	const lastToken = 3 // Embeddings are the hidden state of the last token.
	if pooling := md.int("pooling_type", 0); pooling != 0 && pooling != lastToken {
		md.refuse("pooling_type", "is %d, but only the last token's embedding (%d) is supported", pooling, lastToken)
	}
	md.refuseUnread()
	if md.err != nil {
		return nil, md.err
	}
	return s, nil
}

func (s *Spec) readScales(md *metadata) {
	if s.ScaledEmbedding {
		s.EmbeddingScale = math.Sqrt(float64(s.Dim))
	}
	if s.Layers == s.Layers27B {
		s.AttnScale = 1 / math.Sqrt(float64(s.Dim/s.Heads))
	}
	s.EmbeddingScale, s.AttnScale = md.float("embedding_scale", s.EmbeddingScale), md.float("attention.scale", s.AttnScale)
	s.ResidualScale, s.LogitDivisor = md.float("residual_scale", 0), md.float("logit_scale", 0)
	s.AttnSoftCap, s.LogitSoftCap = md.float("attn_logit_softcapping", 0), md.float("final_logit_softcapping", 0)
}

func (s *Spec) readAttention(md *metadata) {
	md.expect("attention.causal", true)
	md.expect("attention.value_length", int64(s.Head))
	window, slides := md.int("attention.sliding_window", 0), md.pattern("attention.sliding_window_pattern", s.Layers)
	hasRoPE := s.RoPESwitch == "" || md.take(s.RoPESwitch, true)
	for i, rotates := range md.pattern("attention.rope_pattern", s.Layers) {
		a := Attention{Local: window > 0 && slides[i], NoPE: !hasRoPE || !rotates}
		if a.Local && window < s.Context {
			a.Window = window
		}
		s.Attention = append(s.Attention, a)
	}
}

// HasDenseBesideExperts reports whether layers with experts also have a dense feed-forward network. The gate and up
// projections of such experts may be fused.
func (f *Family) HasDenseBesideExperts() bool { return f.ParallelExperts || f.SharedExpert }

func (s *Spec) readExperts(md *metadata) {
	const softmax = int64(1)
	md.expect("expert_gating_func", softmax)
	md.expect("expert_weights_norm", true)
	if scale := md.float("expert_weights_scale", 0); cmp.Or(scale, 1) != 1 {
		md.refuse("expert_weights_scale", "is %v, but only 1 is supported", scale)
	}
	s.Experts, s.ActiveExperts = md.int("expert_count", 0), md.int("expert_used_count", 0)
	s.ExpertHidden = md.int("expert_feed_forward_length", s.Hidden)
	switch {
	case s.Experts == 0 && !s.SharedExpert && !s.ClampedExperts:
	case s.ExpertHidden == 0 || s.ExpertHidden > maxDimension:
		md.refuse("expert_feed_forward_length", "is out of range")
	case s.Experts > maxExperts || s.ActiveExperts == 0 || s.ActiveExperts > s.Experts:
		md.refuse("expert_count", "gives an invalid mixture of %d experts with %d active", s.Experts, s.ActiveExperts)
	case s.HasDenseBesideExperts() && s.ResidualScale == 0:
		s.Hidden = max(s.Hidden, s.ExpertHidden)
	case s.Norms != PreNorm || s.ResidualScale != 0:
		md.refuse("expert_count", "is not supported for layers that normalize or scale their output")
	default:
		s.Hidden = s.ExpertHidden
	}
}
