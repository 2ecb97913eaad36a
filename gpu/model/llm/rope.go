package llm

import (
	"cmp"
	"fmt"
	"math"

	"idlemesh/gpu/model/gguf"
)

// A rope says how positions turn a head, where the context is longer than the model first learnt.
type rope struct {
	rest     int       // elements at the end of a head that do not turn
	original int       // the context that it first learnt
	stretch  float64   // divides frequencies
	yarn     bool      // but only the low ones
	factors  []float32 // divide each frequency
	gain     float64   // multiplies what is turned
}

func (s settings) rope(c Config) (rope, error) {
	turned := s.size("rope.dimension_count", c.Head)
	r := rope{rest: c.Head - turned, original: s.size("rope.scaling.original_context_length", c.Context),
		stretch: cmp.Or(s.number("rope.scaling.factor", s.number("rope.scale_linear", 0)), 1), gain: s.number("rope.scaling.attn_factor", 1)}
	if turned == 0 || turned%2 != 0 || r.rest < 0 {
		return r, fmt.Errorf("model: %w: positions turn %d of %d elements of a head", ErrFormat, turned, c.Head)
	}
	switch kind, _ := s.f.Values[s.name+".rope.scaling.type"].(string); kind {
	case "", "linear", "longrope":
	case "none":
		r.stretch = 1
	case "yarn":
		r.yarn, r.gain = true, r.gain*(1+0.1*math.Log(max(r.stretch, 1)))
	default:
		return r, fmt.Errorf("model: %w: it scales positions by %q, want linear, yarn or longrope", ErrFormat, kind)
	}
	return r, nil
}

// readFactors reads those for a context of so many tokens.
func (r *rope) readFactors(f *gguf.File, head, tokens int) (err error) {
	name := "rope_factors_short.weight"
	if tokens > r.original {
		name = "rope_factors_long.weight"
	}
	t, ok := f.Tensors["rope_freqs.weight"]
	if !ok {
		if t, ok = f.Tensors[name]; !ok {
			return nil
		}
	}
	if pairs := (head - r.rest) / 2; t.Type != gguf.F32 || len(t.Shape) != 1 || t.Shape[0] != uint64(pairs) {
		return fmt.Errorf("%w: its frequencies have shape %d, want %d", ErrFormat, t.Shape, pairs)
	}
	r.factors, err = f.Floats(t)
	return err
}

// Factors returns what the frequencies by which pairs of a head turn are divided by, nil for
// nothing.
func Factors(f *gguf.File, c Config) ([]float32, error) {
	var r rope
	err := r.readFactors(f, c.Head, 0)
	return r.factors, err
}

// frequencies returns by how much each pair turns from one token to the next.
func (r rope) frequencies(head int, base float64) []float32 {
	freq := make([]float32, (head-r.rest)/2)
	pairs := float64(len(freq))
	// YaRN keeps pairs that go round 32 times in the original context, and stretches those that do once.
	pair := func(rounds float64) float64 {
		return pairs * math.Log(float64(r.original)/(2*math.Pi*rounds)) / math.Log(base)
	}
	first, last := max(0, math.Floor(pair(32))), min(2*pairs-1, math.Ceil(pair(1)))
	for i := range freq {
		share := 1.0
		if r.yarn {
			share = min(max((float64(i)-first)/max(last-first, 0.001), 0), 1)
		}
		freq[i] = float32((1 - share + share/cmp.Or(r.stretch, 1)) / math.Pow(base, float64(i)/pairs))
		if r.factors != nil {
			freq[i] /= r.factors[i]
		}
	}
	return freq
}
