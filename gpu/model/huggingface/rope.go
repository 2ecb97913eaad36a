package huggingface

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"reflect"

	"idlemesh/gpu/model/internal/arch"
)

// ropeSettings holds the fields of config.json that describe the rotary position embedding (RoPE). Older files keep
// most of them at the top level, and newer files keep all of them in rope_parameters.
type ropeSettings struct {
	ropeBasics
	WindowBase *float64 `json:"rope_local_base_freq"`
	Scaling    rope     `json:"rope_scaling"`
	RoPE       rope     `json:"rope_parameters"` // holds all settings after resolveRoPE
}

type ropeBasics struct {
	Base            float64  `json:"rope_theta"`
	Rotated         *float64 `json:"partial_rotary_factor"`
	OriginalContext *int64   `json:"original_max_position_embeddings"`
}

type rope struct {
	ropeBasics
	Type       string   `json:"rope_type"`
	OldType    string   `json:"type"`
	Factor     float64  `json:"factor"`
	AttnFactor *float64 `json:"attention_factor"`

	LowFrequency  float64         `json:"low_freq_factor"` // Llama 3
	HighFrequency float64         `json:"high_freq_factor"`
	Long          []float32       `json:"long_factor"` // LongRoPE
	Short         []float32       `json:"short_factor"`
	BetaFast      float64         `json:"beta_fast"` // YaRN
	BetaSlow      float64         `json:"beta_slow"`
	MScale        float64         `json:"mscale"`
	MScaleAll     float64         `json:"mscale_all_dim"`
	Truncate      json.RawMessage `json:"truncate"`
	Sections      []int64         `json:"mrope_section"`

	Global *rope `json:"full_attention"` // Gemma 3 and 4 and OLMo 3 have settings for each kind of layer
	Window *rope `json:"sliding_attention"`
}

func (r *rope) kind() string { return cmp.Or(r.Type, r.OldType, "default") }

func (r *rope) empty() bool { return reflect.ValueOf(*r).IsZero() }

// resolveRoPE gathers the settings in c.RoPE with the precedence that they have in transformers, and checks them.
func (c *config) resolveRoPE() error {
	r, whole := c.RoPE, 1.0
	if !c.Scaling.empty() {
		r = c.Scaling
		if c.RoPE.Global != nil || c.RoPE.Window != nil {
			return errors.New("rope_scaling conflicts with rope_parameters for each kind of layer; keep one of them")
		}
	}
	if c.family.PlainLocalRoPE && c.reads("layer_types") {
		if c.Scaling.Type == "" && c.Scaling.OldType != "" { // Here transformers 4 reads the older key, and 5 does not.
			return errors.New("rope_scaling has a type but no rope_type; rename that key")
		}
		local := cmp.Or(r.Window, &rope{})
		if local.kind() != "default" || valueOr(local.Rotated, 1) != 1 {
			return errors.New("sliding_attention needs the default rope_type, and no partial_rotary_factor")
		}
		base := cmp.Or(local.Base, valueOr(c.WindowBase, c.Base))
		r, c.WindowBase, c.OriginalContext = *cmp.Or(r.Global, &r), &base, nil
	} else if r.Global != nil || r.Window != nil {
		return fmt.Errorf("rope_parameters for each kind of layer are not supported for %s", c.ModelType)
	}
	r.Type, r.Base, r.Rotated = r.kind(), cmp.Or(r.Base, c.Base), cmp.Or(r.Rotated, c.Rotated, &whole)
	if c.ModelType == "phi3" && r.Type == "yarn" || r.Type == "su" { // Early Phi-3 models used these names.
		r.Type = "longrope"
	}
	context := c.Context
	r.OriginalContext = cmp.Or(c.OriginalContext, r.OriginalContext, &context)
	c.RoPE = r
	return cmp.Or(c.checkRoPE(), c.checkRoPEScaling())
}

// rotated returns the number of elements of a head that RoPE rotates.
func (c *config) rotated() int64 { return int64(float64(c.Head) * *c.RoPE.Rotated) }

func (c *config) checkRoPE() error {
	switch r := c.RoPE; {
	case !(*r.Rotated > 0 && *r.Rotated <= 1) || *r.Rotated < 1 && !c.family.PartialRoPE && r.Type != "proportional":
		return errors.New(
			"partial_rotary_factor must be 1, or between 0 and 1 for Phi-3, Qwen 3.5 or the rope_type proportional")
	case r.Base <= 0:
		return errors.New("rope_theta must be positive")
	case r.Type != "default" && (*r.OriginalContext < 2 || *r.OriginalContext > maxDimension):
		return fmt.Errorf("original_max_position_embeddings must be between 2 and %d", maxDimension)
	case r.AttnFactor != nil && *r.AttnFactor <= 0:
		return errors.New("attention_factor must be positive")
	}
	return nil
}

func (c *config) checkRoPEScaling() error {
	r, valid, needs := c.RoPE, true, ""
	pairs := int(c.rotated() / 2)
	switch r.Type {
	case "default":
	case "proportional":
		valid, needs = c.family.ProportionalRoPE && r.Factor >= 0, "Gemma 4, and no negative factor"
	case "linear", "yarn":
		valid, needs = r.Factor > 0, "a positive factor"
	case "llama3":
		valid = r.Factor > 0 && r.LowFrequency > 0 && r.HighFrequency > r.LowFrequency
		needs = "a positive factor and low_freq_factor, and a greater high_freq_factor"
	case "longrope":
		valid, needs = len(r.Long) == pairs && len(r.Short) == pairs, "a long_factor and a short_factor for each pair"
	default:
		return fmt.Errorf("the rope_type of rope_scaling or rope_parameters is %.80q, "+
			"want linear, yarn, llama3 or longrope", r.Type)
	}
	if !valid {
		return fmt.Errorf("RoPE scaling %q needs %s", r.Type, needs)
	}
	return nil
}

// addRoPE adds GGUF metadata, without the architecture in the keys.
func (c *config) addRoPE(values map[string]any) {
	r := c.RoPE
	values["rope.freq_base"] = r.Base
	values["rope.dimension_count"] = c.rotated()
	if c.WindowBase != nil {
		values["rope.freq_base_swa"] = *c.WindowBase
	}
	switch r.Type {
	case "yarn":
		values["rope.scaling.yarn_beta_fast"], values["rope.scaling.yarn_beta_slow"] = r.BetaFast, r.BetaSlow
		const truncate = "rope.scaling.yarn_truncate"
		if on := r.Truncate == nil || string(r.Truncate) == "true"; !on || c.family.Defaults[truncate] != nil {
			values[truncate] = on
		}
		// GGUF's factor multiplies the default one, whereas those of config.json replace it.
		usual := arch.YaRNFactor(r.Factor)
		if r.AttnFactor != nil {
			values["rope.scaling.attn_factor"] = *r.AttnFactor / usual
		} else if r.MScale != 0 && r.MScaleAll != 0 {
			values["rope.scaling.attn_factor"] = (1 + (usual-1)*r.MScale) / (1 + (usual-1)*r.MScaleAll) / usual
		}
		fallthrough
	case "linear":
		values["rope.scaling.type"], values["rope.scaling.factor"] = r.Type, r.Factor
		values["rope.scaling.original_context_length"] = *r.OriginalContext
	case "longrope":
		original := float64(*r.OriginalContext)
		extension := max(1, cmp.Or(r.Factor, float64(c.Context)/original))
		usual := math.Sqrt(1 + math.Log(extension)/math.Log(original))
		values["rope.scaling.attn_factor"] = valueOr(r.AttnFactor, usual)
		values["rope.scaling.original_context_length"] = *r.OriginalContext
	}
}

// ropeTensors returns the divisors of the RoPE frequencies, which GGUF stores as tensors.
func (c *config) ropeTensors() map[string][]float32 {
	r := c.RoPE
	switch r.Type {
	case "longrope":
		return map[string][]float32{"rope_factors_long.weight": r.Long, "rope_factors_short.weight": r.Short}
	case "proportional":
		return map[string][]float32{"rope_freqs.weight": c.proportionalDivisors()}
	case "llama3":
		// Pairs that rotate often within the original context keep their frequency, and slow ones are divided by the
		// whole factor. The frequencies between them are interpolated.
		divisors := make([]float32, c.Head/2)
		for i := range divisors {
			rotations := float64(*r.OriginalContext) / (2 * math.Pi * math.Pow(r.Base, float64(2*i)/float64(c.Head)))
			kept := min(max((rotations-r.LowFrequency)/(r.HighFrequency-r.LowFrequency), 0), 1)
			divisors[i] = float32(1 / ((1-kept)/r.Factor + kept))
		}
		return map[string][]float32{"rope_freqs.weight": divisors}
	}
	return nil
}
