package arch

import (
	"cmp"
	"fmt"
	"math"
	"slices"

	"idlemesh/gpu/model/gguf"
	"idlemesh/gpu/model/internal/tensor"
)

// A RoPE describes a rotary position embedding, including its context extension.
type RoPE struct {
	// Factors holds the per-frequency divisors of Llama 3 and LongRoPE, after Spec.ReadRoPEFactors.
	Factors []float32

	rotated         int // elements at the start of each head that rotate
	base            float64
	originalContext int     // context length in pretraining
	scale           float64 // linear scaling factor, which divides the frequencies
	attnFactor      float64 // multiplies the rotated elements of queries and keys
	// YaRN does not scale a pair of elements that completes betaFast or more rotations within the original context. It
	// fully scales a pair that completes at most betaSlow, and interpolates in between.
	yarn               bool
	betaFast, betaSlow float64
	truncate           bool // the ends of that range are rounded outwards to whole pairs
}

func plainRoPE(rotated int, base float64) RoPE {
	return RoPE{rotated: rotated, base: base, scale: 1, attnFactor: 1}
}

// YaRNFactor returns the attention factor that YaRN uses by default for a scaling factor.
func YaRNFactor(scale float64) float64 { return 1 + 0.1*math.Log(max(scale, 1)) }

func (s *Spec) readRoPE(md *metadata) {
	r := RoPE{
		rotated:         md.int("rope.dimension_count", s.Head),
		base:            s.Base,
		originalContext: md.int("rope.scaling.original_context_length", s.Context),
		scale:           cmp.Or(md.float("rope.scaling.factor", md.float("rope.scale_linear", 0)), 1),
		attnFactor:      md.float("rope.scaling.attn_factor", 1),
		betaFast:        cmp.Or(md.float("rope.scaling.yarn_beta_fast", 0), 32),
		betaSlow:        cmp.Or(md.float("rope.scaling.yarn_beta_slow", 0), 1),
	}
	if r.rotated == 0 || r.rotated%2 != 0 || r.rotated > s.Head {
		md.refuse("rope.dimension_count", "gives the invalid RoPE dimension %d for heads of size %d", r.rotated, s.Head)
	}
	switch kind := md.take("rope.scaling.type", ""); kind {
	case "", "linear", "longrope":
	case "none":
		r.scale = 1
	case "yarn":
		r.yarn, r.attnFactor = true, r.attnFactor*YaRNFactor(r.scale)
		r.truncate = md.take("rope.scaling.yarn_truncate", true)
		md.expect("rope.scaling.yarn_ext_factor", 1.0)
		// Converters fill this key from either of two settings, of which one replaces the factor and one multiplies it.
		const key = "rope.scaling.yarn_attn_factor"
		if f := md.float(key, r.attnFactor); math.Abs(f-r.attnFactor) > 1e-6 {
			md.refuse(key, "is %.4g, which is ambiguous; add the model from its safetensors instead", f)
		}
	default:
		md.refuse("rope.scaling.type", "is %q, want linear, yarn or longrope", kind)
	}
	s.GlobalRoPE = r
	if s.PlainLocalRoPE {
		r = plainRoPE(r.rotated, r.base)
	}
	r.base = cmp.Or(md.float("rope.freq_base_swa", 0), r.base)
	s.LocalRoPE = r
}

// ReadRoPEFactors reads the frequency divisors, if the file has any. LongRoPE selects them by the context length.
func (s *Spec) ReadRoPEFactors(f *gguf.File, context int) (err error) {
	r, name := &s.GlobalRoPE, "rope_factors_short.weight"
	if context > r.originalContext {
		name = "rope_factors_long.weight"
	}
	t, ok := f.Tensors["rope_freqs.weight"]
	if !ok {
		if t, ok = f.Tensors[name]; !ok {
			return nil
		}
	}
	if pairs := r.rotated / 2; t.Type != gguf.F32 || len(t.Shape) != 1 || t.Shape[0] != uint64(pairs) {
		return fmt.Errorf("model: %w: its RoPE frequencies have shape %d, want %d", gguf.ErrFormat, t.Shape, pairs)
	}
	r.Factors, err = f.Floats(t)
	if !s.PlainLocalRoPE {
		s.LocalRoPE.Factors = r.Factors
	}
	return err
}

// frequencies returns the rotation of each pair of a head, in radians per token.
func (r RoPE) frequencies() []float32 {
	freqs := make([]float32, r.rotated/2)
	pairs := float64(len(freqs))
	pairWith := func(rotations float64) float64 {
		return pairs * math.Log(float64(r.originalContext)/(2*math.Pi*rotations)) / math.Log(r.base)
	}
	first, last := max(0, pairWith(r.betaFast)), min(2*pairs-1, pairWith(r.betaSlow))
	if r.truncate {
		first, last = math.Floor(first), math.Ceil(last)
	}
	for i := range freqs {
		ramp := 1.0
		if r.yarn {
			ramp = min(max((float64(i)-first)/max(last-first, 0.001), 0), 1)
		}
		freqs[i] = float32((1 - ramp + ramp/r.scale) / math.Pow(r.base, float64(i)/pairs))
		if r.Factors != nil {
			freqs[i] /= r.Factors[i]
		}
	}
	return freqs
}

// Rotations uploads the position embeddings, and returns that of each layer.
func (s *Spec) Rotations(alloc *tensor.Allocator) []tensor.Rotation {
	all, global := make([]tensor.Rotation, s.Layers), s.GlobalRoPE.upload(alloc, s.Head)
	local := global
	if (s.PlainLocalRoPE || s.LocalRoPE.base != s.Base) &&
		slices.ContainsFunc(s.Attention, func(a Attention) bool { return a.Local }) {
		local = s.LocalRoPE.upload(alloc, s.Head)
	}
	for i, a := range s.Attention {
		switch {
		case a.NoPE:
		case a.Local:
			all[i] = local
		default:
			all[i] = global
		}
		all[i].HeadDim, all[i].Halves = s.Sizes[i].Head, s.Halves
	}
	return all
}

func (r RoPE) upload(alloc *tensor.Allocator, headDim int) (rotation tensor.Rotation) {
	rotation.Frequencies = alloc.Vector(r.frequencies())
	if f := float32(r.attnFactor * r.attnFactor); f != 0 && f != 1 {
		rotated, rest := slices.Repeat([]float32{f}, r.rotated), slices.Repeat([]float32{1}, headDim-r.rotated)
		rotation.QueryScale = alloc.Vector(append(rotated, rest...))
	}
	return rotation
}
