package huggingface

import (
	"errors"
	"fmt"
	"math"
	"slices"

	"idlemesh/gpu/model/internal/arch"
)

// layerSettings holds the keys of config.json that say which layers have a sliding window, and which have RoPE.
type layerSettings struct {
	LayerTypes  []string `json:"layer_types"`
	Window      *int64   `json:"sliding_window"`
	UsesWindow  bool     `json:"use_sliding_window"`
	GlobalEvery int64    `json:"sliding_window_pattern"`
	FirstLocal  int64    `json:"max_window_layers"`
	HasRoPE     []int64  `json:"no_rope_layers"` // despite its name, 1 for a layer that has RoPE
	NoPEEvery   int64    `json:"no_rope_layer_interval"`

	// strayWindow is the sliding_window of a model type that has none. The KV cache of transformers obeys it and its
	// attention masks do not, so results are well defined only within it.
	strayWindow int64
}

const slidingLayer, fullLayer, linearLayer = "sliding_attention", "full_attention", "linear_attention"

func (c *config) hasWindow() bool {
	return c.Window != nil && (c.UsesWindow || !c.reads("use_sliding_window"))
}

func (c *config) checkLayers() error {
	other := slidingLayer
	if c.family.LinearAttention {
		other = linearLayer
	}
	for _, kind := range c.LayerTypes {
		if kind != other && kind != fullLayer {
			return fmt.Errorf("layer_types has %.80q, want %s or %s", kind, fullLayer, other)
		}
	}
	switch {
	case c.LayerTypes != nil && int64(len(c.LayerTypes)) != c.Layers:
		return fmt.Errorf("layer_types has %d entries, but num_hidden_layers is %d", len(c.LayerTypes), c.Layers)
	case c.HasRoPE != nil && int64(len(c.HasRoPE)) < c.Layers:
		return fmt.Errorf("no_rope_layers has %d entries, but num_hidden_layers is %d", len(c.HasRoPE), c.Layers)
	case c.hasWindow() && *c.Window <= 0:
		return fmt.Errorf("sliding_window is %d, want a positive number or null", *c.Window)
	case !c.hasWindow() && slices.Contains(c.LayerTypes, slidingLayer):
		return errors.New("layer_types has sliding layers, but sliding_window or use_sliding_window gives no window")
	}
	return nil
}

// rotatingLayers reports for each layer whether it has RoPE.
func (c *config) rotatingLayers() []bool {
	flags := arch.AllButEvery(int(c.NoPEEvery), int(c.Layers))
	for i := range min(len(flags), len(c.HasRoPE)) {
		flags[i] = c.HasRoPE[i] != 0
	}
	return flags
}

// slidingLayers reports for each layer whether the model's window applies to it.
func (c *config) slidingLayers() []bool {
	period, _ := c.family.Defaults["attention.sliding_window_pattern"].(int64)
	if c.reads("sliding_window_pattern") {
		period = c.GlobalEvery
	}
	flags := arch.AllButEvery(int(period), int(c.Layers))
	for i, rotates := range c.rotatingLayers() {
		switch {
		case c.LayerTypes != nil:
			flags[i] = c.LayerTypes[i] == slidingLayer
		case c.reads("max_window_layers"):
			flags[i] = int64(i) >= c.FirstLocal
		case c.reads("no_rope_layers"):
			flags[i] = !rotates
		}
	}
	if c.family.SizesByLayer { // transformers overrides the kind of the last layer.
		flags[len(flags)-1] = false
	}
	return flags
}

// addLayers adds GGUF metadata, without the architecture in the keys.
func (c *config) addLayers(values map[string]any) {
	values["attention.sliding_window"] = int64(0)
	if c.hasWindow() {
		values["attention.sliding_window"] = min(*c.Window, math.MaxInt32)
		values["attention.sliding_window_pattern"] = periodOrList(c.slidingLayers())
	}
	if c.reads("no_rope_layers") {
		values["attention.rope_pattern"] = c.rotatingLayers()
	}
	if c.strayWindow > 0 {
		values["context_length"] = min(c.Context, c.strayWindow)
	}
}

// periodOrList returns the period of the flags if they have one, because older readers of GGUF know no other form.
func periodOrList(flags []bool) any {
	if n := slices.Index(flags, false) + 1; slices.Equal(flags, arch.AllButEvery(n, len(flags))) {
		return int64(n)
	}
	return flags
}
