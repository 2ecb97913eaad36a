package huggingface

import (
	"cmp"
	"errors"
	"fmt"
	"math"
)

// ropeSettings holds the fields of config.json that describe the rotary position embedding (RoPE). Older files keep
// most of them at the top level, and newer files keep all of them in rope_parameters.
type ropeSettings struct {
	ropeBasics
	WindowBase float64 `json:"rope_local_base_freq"`
	Scaling    *rope   `json:"rope_scaling"`
	RoPE       rope    `json:"rope_parameters"` // holds all settings after fillRoPE
}

type ropeBasics struct {
	Base            float64 `json:"rope_theta"`
	Rotated         float64 `json:"partial_rotary_factor"`
	OriginalContext int64   `json:"original_max_position_embeddings"`
}

type rope struct {
	ropeBasics
	Type    string  `json:"rope_type"`
	OldType string  `json:"type"`
	Factor  float64 `json:"factor"`

	LowFrequency  float64   `json:"low_freq_factor"` // Llama 3
	HighFrequency float64   `json:"high_freq_factor"`
	Long          []float32 `json:"long_factor"` // LongRoPE
	Short         []float32 `json:"short_factor"`
	AttnFactor    float64   `json:"attention_factor"`
	BetaFast      float64   `json:"beta_fast"` // YaRN
	BetaSlow      float64   `json:"beta_slow"`

	Global *rope `json:"full_attention"` // Gemma 3 has settings for each kind of layer
	Window *rope `json:"sliding_attention"`
}

func (c *config) fillRoPE() {
	if c.RoPE.Window != nil {
		c.WindowBase = c.RoPE.Window.Base
	}
	r := *cmp.Or(c.Scaling, c.RoPE.Global, &c.RoPE)
	r.Type, r.Base = cmp.Or(r.Type, r.OldType, "default"), cmp.Or(r.Base, c.Base, c.RoPE.Base, 10000)
	r.Rotated = cmp.Or(r.Rotated, c.Rotated, 1)
	r.OriginalContext = cmp.Or(r.OriginalContext, c.OriginalContext, c.Context)
	c.RoPE = r
}

// rotated returns the number of elements of a head that RoPE rotates.
func (c *config) rotated() int64 { return int64(float64(c.Head) * c.RoPE.Rotated) }

func (c *config) checkRoPE() error {
	r, valid := c.RoPE, false
	if !(r.Rotated > 0 && r.Rotated <= 1) || r.Rotated < 1 && c.arch() != "phi3" {
		return errors.New("partial_rotary_factor must be 1, or between 0 and 1 for phi3")
	}
	switch pairs := int(c.rotated() / 2); r.Type {
	case "default":
		valid = true
	case "linear":
		valid = r.Factor > 0
	case "yarn":
		valid = r.Factor > 0 && r.AttnFactor == 0 && cmp.Or(r.BetaFast, 32) == 32 && cmp.Or(r.BetaSlow, 1) == 1
	case "llama3":
		valid = r.Factor > 0 && r.LowFrequency > 0 && r.HighFrequency > r.LowFrequency
	case "longrope", "su":
		valid = len(r.Long) == pairs && len(r.Short) == pairs && r.OriginalContext > 1
	default:
		return fmt.Errorf("RoPE scaling is %.80q, want linear, yarn, llama3 or longrope", r.Type)
	}
	if !valid {
		return fmt.Errorf("RoPE scaling %q has missing or unsupported parameters", r.Type)
	}
	return nil
}

// addRoPE adds GGUF metadata, without the architecture in the keys.
func (c *config) addRoPE(values map[string]any) {
	r := c.RoPE
	values["rope.freq_base"], values["rope.freq_base_swa"], values["rope.dimension_count"] = r.Base, c.WindowBase,
		c.rotated()
	switch r.Type {
	case "linear", "yarn":
		values["rope.scaling.type"], values["rope.scaling.factor"] = r.Type, r.Factor
		values["rope.scaling.original_context_length"] = r.OriginalContext
	case "longrope", "su":
		original := float64(r.OriginalContext)
		extension := max(1, float64(c.Context)/original)
		values["rope.scaling.attn_factor"] = cmp.Or(r.AttnFactor, math.Sqrt(1+math.Log(extension)/math.Log(original)))
		values["rope.scaling.original_context_length"] = r.OriginalContext
	}
}

// ropeTensors returns the divisors of the RoPE frequencies, which GGUF stores as tensors.
func (c *config) ropeTensors() map[string][]float32 {
	r := c.RoPE
	switch r.Type {
	case "longrope", "su":
		return map[string][]float32{"rope_factors_long.weight": r.Long, "rope_factors_short.weight": r.Short}
	case "llama3":
		// Pairs that rotate often within the original context keep their frequency, and slow ones are divided by the
		// whole factor. The frequencies between them are interpolated.
		divisors := make([]float32, c.Head/2)
		for i := range divisors {
			rotations := float64(r.OriginalContext) / (2 * math.Pi * math.Pow(r.Base, float64(2*i)/float64(c.Head)))
			kept := min(max((rotations-r.LowFrequency)/(r.HighFrequency-r.LowFrequency), 0), 1)
			divisors[i] = float32(1 / ((1-kept)/r.Factor + kept))
		}
		return map[string][]float32{"rope_freqs.weight": divisors}
	}
	return nil
}
