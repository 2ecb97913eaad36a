// Package vision runs the vision towers that turn images into embeddings for a language model.
//
// A tower is stored in its model's GGUF file, as one metadata key and the tensors whose names start with Prefix. The
// file may be untrusted. A Tower is not safe for concurrent use.
package vision

import (
	"encoding/json"
	"errors"
	"fmt"
	"strings"

	"idlemesh/gpu/model/gguf"
	"idlemesh/gpu/model/imageproc"
)

// Prefix starts the names of a tower's tensors.
const Prefix = "v."

// A Kind is the architecture of a tower.
type Kind string

// All kinds are vision transformers. They differ in their position embeddings, and in how patches merge into tokens.
const (
	Idefics3 Kind = "idefics3" // SigLIP and a pixel shuffle
	Gemma3   Kind = "gemma3"   // SigLIP and average pooling
	Gemma4   Kind = "gemma4"   // Gemma's layers with axial RoPE, and average pooling
	Qwen35   Kind = "qwen35"   // interpolated positions, axial RoPE, and an MLP over merged patches
)

// A Config describes a tower, and how its language model treats images. Its JSON is the stored format.
type Config struct {
	Kind      Kind                `json:"kind"`
	Processor imageproc.Processor `json:"processor"`
	// A byte v of each colour becomes v·Scale + Offset.
	Scale  [3]float64 `json:"scale"`
	Offset [3]float64 `json:"offset"`

	Dim          int     `json:"dim"`
	Hidden       int     `json:"hidden"`
	Layers       int     `json:"layers"`
	Heads        int     `json:"heads"`
	KVHeads      int     `json:"kv_heads"`
	Head         int     `json:"head"`
	Patch        int     `json:"patch"`
	Positions    int     `json:"positions"` // learned positions along one axis
	Epsilon      float64 `json:"epsilon"`
	RoPEBase     float64 `json:"rope_base,omitempty"`
	Clipped      bool    `json:"clipped,omitempty"` // the layers' projections clamp their inputs and outputs
	Standardized bool    `json:"standardized,omitempty"`

	// Token stands for each embedding of an image in a prompt, and Gemma puts Begin and End around those. Pad replaces
	// it wherever the model looks a token up.
	Token int32 `json:"token"`
	Begin int32 `json:"begin,omitempty"`
	End   int32 `json:"end,omitempty"`
	Pad   int32 `json:"pad,omitempty"`
	// Bidirectional lets the tokens of an image see each other. For Gemma4 it applies only to sliding-window layers.
	Bidirectional bool `json:"bidirectional,omitempty"`
	// Sections is the mrope_section of Qwen35.
	Sections [3]int `json:"sections,omitzero"`
}

const maxPatches = 1 << 16

// key starts with the architecture's name, so that every stage of a split model has it.
func key(values map[string]any) string {
	return fmt.Sprint(values["general.architecture"], ".vision.tower")
}

// Store adds the config to the metadata of a GGUF file.
func (c *Config) Store(values map[string]any) error {
	b, err := json.Marshal(c)
	values[key(values)] = string(b)
	return err
}

// Read returns the config of a model's tower for a context length, or nil if the model has none.
func Read(f *gguf.File, context int) (*Config, error) {
	stored, ok := f.Values[key(f.Values)]
	if !ok {
		return nil, nil
	}
	c, d := new(Config), json.NewDecoder(strings.NewReader(fmt.Sprint(stored)))
	d.DisallowUnknownFields()
	if err := errors.Join(d.Decode(c), c.Validate()); err != nil {
		return nil, fmt.Errorf("model: %w: %s: %.300v", gguf.ErrFormat, key(f.Values), err)
	}
	c.Processor = c.Processor.Within(context)
	return c, nil
}

// Validate checks that the sizes are consistent and within limits.
func (c *Config) Validate() error {
	for _, n := range []int{c.Dim, c.Hidden, c.Layers, c.Heads, c.KVHeads, c.Head, c.Patch, c.Positions} {
		if n < 1 || n > 1<<15 {
			return fmt.Errorf("vision_config has a size of %d, want 1 to %d", n, 1<<15)
		}
	}
	if err := c.Processor.Validate(); err != nil {
		return err
	}
	p := c.Processor.Within(1 << 30)
	ok := p.Cell%c.Patch == 0 && c.Heads%c.KVHeads == 0 && c.Epsilon >= 0 && p.MaxTokens()*c.merged() <= maxPatches
	rotates := c.RoPEBase > 0 && c.Head%4 == 0
	switch c.Kind {
	case Idefics3, Gemma3:
		ok = ok && p.Side == c.Positions*c.Patch && c.RoPEBase == 0
	case Gemma4:
		ok = ok && rotates && p.MaxTokens()*c.merge() <= c.Positions
	case Qwen35:
		ok = ok && rotates
	default:
		return fmt.Errorf("a vision tower of the kind %.40q is not supported", c.Kind)
	}
	if !ok {
		return errors.New("the heads, patches and positions of vision_config do not fit each other or its image size")
	}
	return nil
}

// merge returns the side of the square of patches that becomes one token, and merged returns its area.
func (c *Config) merge() int  { return c.Processor.Cell / c.Patch }
func (c *Config) merged() int { return c.merge() * c.merge() }

// Markup returns the text that a chat template writes for an image, and the text that replaces it. That has one Token
// for each view. The callback returns the text of a token.
func (c *Config) Markup(p imageproc.Plan, textOf func(int32) string) (placeholder, replacement string) {
	view := textOf(c.Token)
	switch c.Kind {
	case Gemma3:
		return textOf(c.Begin), "\n\n" + textOf(c.Begin) + view + textOf(c.End) + "\n\n"
	case Gemma4:
		return view, textOf(c.Begin) + view + textOf(c.End)
	case Qwen35:
		return view, view
	}
	const around = "<fake_token_around_image>"
	for row := range p.Grid.Height {
		for column := range p.Grid.Width {
			replacement += fmt.Sprintf("%s<row_%d_col_%d>%s", around, row+1, column+1, view)
		}
		replacement += "\n"
		if row == p.Grid.Height-1 {
			replacement += "\n"
		}
	}
	return view, replacement + around + "<global-img>" + view + around
}
