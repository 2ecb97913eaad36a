package lora

import (
	"bytes"
	"cmp"
	"encoding/json"
	"encoding/json/jsontext"
	"errors"
	"fmt"
	"io"
	"maps"
	"math"
	"regexp"
	"slices"
)

const maxConfigSize = 1 << 18

// peftConfig holds the keys of adapter_config.json that determine the scale of each module's adapter.
type peftConfig struct {
	Rank   float64   `json:"r"`
	Alpha  float64   `json:"lora_alpha"`
	RSLoRA bool      `json:"use_rslora"`
	Ranks  overrides `json:"rank_pattern"`
	Alphas overrides `json:"alpha_pattern"`
}

// freeKeys may have any value. They are in peftConfig, matter only for training, or show in which tensors there are.
var freeKeys = []string{
	"r", "lora_alpha", "use_rslora", "rank_pattern", "alpha_pattern",
	"auto_mapping", "base_model_name_or_path", "revision", "peft_version", "inference_mode", "lora_dropout",
	"megatron_core", "qalora_group_size", "eva_config", "runtime_config", "ensure_weight_tying",
	"target_modules", "exclude_modules", "layers_to_transform", "layers_pattern", "bias",
}

// supportedValues lists what the other keys may say, besides that a feature is off. The initialisations that are
// missing, such as PiSSA, change the base weights too.
var supportedValues = map[string][]string{
	"peft_type": {"LORA"}, "task_type": {"CAUSAL_LM"}, "init_lora_weights": {"true", "gaussian", "eva", "orthogonal"},
}

func readPEFTConfig(r io.Reader) (c peftConfig, err error) {
	b, err := io.ReadAll(io.LimitReader(r, maxConfigSize+1))
	if err != nil || len(b) > maxConfigSize {
		return c, cmp.Or(err, errors.New("it is larger than 256 KiB"))
	}
	var keys map[string]any
	c = peftConfig{Rank: 8, Alpha: 8}
	if err := cmp.Or(json.Unmarshal(b, &keys), json.Unmarshal(b, &c)); err != nil {
		return c, err
	}
	if keys["peft_type"] != "LORA" {
		return c, fmt.Errorf("peft_type is %.40q, want LORA", fmt.Sprint(keys["peft_type"]))
	}
	for _, key := range slices.Sorted(maps.Keys(keys)) {
		value := fmt.Sprint(keys[key])
		off := keys[key] == nil || value == "false" || value == "[]" || value == "map[]"
		if !off && !slices.Contains(freeKeys, key) && !slices.Contains(supportedValues[key], value) {
			return c, fmt.Errorf("%.80q is %.80q, which is not supported; %s", key, value, mergeAdvice)
		}
	}
	return c, nil
}

// scale returns the factor of a module's adapter, whose tensors have the given rank.
func (c peftConfig) scale(module string, rank int) (float64, error) {
	r := c.Ranks.find(module, c.Rank)
	if r != float64(rank) {
		return 0, fmt.Errorf("its rank is %d, but adapter_config.json says %v", rank, r)
	}
	if c.RSLoRA {
		r = math.Sqrt(r)
	}
	return c.Alphas.find(module, c.Alpha) / r, nil
}

// overrides gives other values to the modules whose names end in a pattern. It keeps the order of the JSON object,
// because the first match wins.
type overrides []override

type override struct {
	modules *regexp.Regexp
	value   float64
}

func (o *overrides) UnmarshalJSON(b []byte) error {
	var values map[string]float64
	if err := json.Unmarshal(b, &values); err != nil {
		return err
	}
	d := jsontext.NewDecoder(bytes.NewBuffer(b), jsontext.AllowDuplicateNames(true))
	for token, err := d.ReadToken(); err != io.EOF; token, err = d.ReadToken() {
		if err != nil {
			return err
		}
		if token.Kind() == jsontext.KindString { // The values are numbers, so a string is a key.
			pattern := token.String()
			modules, err := regexp.Compile(`(?:^|\.)(?:` + pattern + `)$`)
			if err != nil {
				return fmt.Errorf("rank_pattern or alpha_pattern: %.200v", err)
			}
			*o = append(*o, override{modules, values[pattern]})
		}
	}
	return nil
}

func (o overrides) find(module string, fallback float64) float64 {
	for _, x := range o {
		if x.modules.MatchString(module) {
			return x.value
		}
	}
	return fallback
}
