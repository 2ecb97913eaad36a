package llm

import (
	"cmp"
	"fmt"
	"math"

	"idlemesh/gpu/model/gguf"
)

// A ropeConfig describes a model's rotary position embedding (RoPE), including its context extension.
type ropeConfig struct {
	unrotated       int       // elements at the end of each head that RoPE leaves unchanged
	originalContext int       // context length in pretraining
	scale           float64   // linear scaling factor, which divides the frequencies
	yarn            bool      // YaRN applies the scale field only to the low frequencies
	factors         []float32 // per-frequency divisors of Llama 3 and LongRoPE
	attnFactor      float64   // multiplies the rotated elements of queries and keys
}

func (md metadata) rope(c Config) (ropeConfig, error) {
	rotated := md.int("rope.dimension_count", c.Head)
	r := ropeConfig{
		unrotated:       c.Head - rotated,
		originalContext: md.int("rope.scaling.original_context_length", c.Context),
		scale:           cmp.Or(md.float("rope.scaling.factor", md.float("rope.scale_linear", 0)), 1),
		attnFactor:      md.float("rope.scaling.attn_factor", 1),
	}
	if rotated == 0 || rotated%2 != 0 || r.unrotated < 0 {
		return r, fmt.Errorf("model: %w: invalid RoPE dimension %d for heads of size %d", ErrFormat, rotated, c.Head)
	}
	switch kind, _ := md.f.Values[md.arch+".rope.scaling.type"].(string); kind {
	case "", "linear", "longrope":
	case "none":
		r.scale = 1
	case "yarn":
		r.yarn, r.attnFactor = true, r.attnFactor*(1+0.1*math.Log(max(r.scale, 1)))
	default:
		return r, fmt.Errorf("model: %w: its RoPE scaling is %q, want linear, yarn or longrope", ErrFormat, kind)
	}
	return r, nil
}

// readFactors reads the frequency divisors, if the file has any. LongRoPE selects them by the context length.
func (r *ropeConfig) readFactors(f *gguf.File, headDim, context int) (err error) {
	name := "rope_factors_short.weight"
	if context > r.originalContext {
		name = "rope_factors_long.weight"
	}
	t, ok := f.Tensors["rope_freqs.weight"]
	if !ok {
		if t, ok = f.Tensors[name]; !ok {
			return nil
		}
	}
	if pairs := (headDim - r.unrotated) / 2; t.Type != gguf.F32 || len(t.Shape) != 1 || t.Shape[0] != uint64(pairs) {
		return fmt.Errorf("%w: its RoPE frequencies have shape %d, want %d", ErrFormat, t.Shape, pairs)
	}
	r.factors, err = f.Floats(t)
	return err
}

// RoPEFactors returns the divisors of a model's RoPE frequencies, or nil if it has none.
func RoPEFactors(f *gguf.File, c Config) ([]float32, error) {
	var r ropeConfig
	err := r.readFactors(f, c.Head, 0)
	return r.factors, err
}

// frequencies returns the rotation of each pair of a head, in radians per token.
func (r ropeConfig) frequencies(headDim int, base float64) []float32 {
	freqs := make([]float32, (headDim-r.unrotated)/2)
	pairs := float64(len(freqs))
	// YaRN does not scale a pair of elements that completes 32 or more rotations within the original context. It
	// fully scales a pair that completes at most one rotation, and interpolates in between.
	pairWith := func(rotations float64) float64 {
		return pairs * math.Log(float64(r.originalContext)/(2*math.Pi*rotations)) / math.Log(base)
	}
	first, last := max(0, math.Floor(pairWith(32))), min(2*pairs-1, math.Ceil(pairWith(1)))
	for i := range freqs {
		ramp := 1.0
		if r.yarn {
			ramp = min(max((float64(i)-first)/max(last-first, 0.001), 0), 1)
		}
		freqs[i] = float32((1 - ramp + ramp/cmp.Or(r.scale, 1)) / math.Pow(base, float64(i)/pairs))
		if r.factors != nil {
			freqs[i] /= r.factors[i]
		}
	}
	return freqs
}
