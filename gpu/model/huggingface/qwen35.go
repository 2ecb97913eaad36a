package huggingface

import (
	"errors"
	"fmt"
	"io"
	"maps"
	"math"
	"regexp"
	"slices"

	"idlemesh/gpu/kernel"
	"idlemesh/gpu/model/internal/arch"
)

// deltaSettings holds the keys of config.json for a family with arch.Family.LinearAttention, which is Qwen 3.5.
type deltaSettings struct {
	FullEvery  int64 `json:"full_attention_interval"`
	Taps       int64 `json:"linear_conv_kernel_dim"`
	KeyHead    int64 `json:"linear_key_head_dim"`
	ValueHead  int64 `json:"linear_value_head_dim"`
	KeyHeads   int64 `json:"linear_num_key_heads"`
	ValueHeads int64 `json:"linear_num_value_heads"`
}

func (c *config) checkDeltaNet() error {
	switch {
	case !c.family.LinearAttention:
	case c.KeyHead != c.ValueHead || c.KeyHead <= 0 || c.KeyHead > kernel.MaxDeltaHead || c.KeyHead%16 != 0:
		return fmt.Errorf("linear_key_head_dim and linear_value_head_dim must be the same multiple of 16, up to %d",
			kernel.MaxDeltaHead)
	case c.KeyHeads <= 0 || c.ValueHeads <= 0 || c.ValueHeads > maxDimension || c.ValueHeads%c.KeyHeads != 0:
		return errors.New("linear_num_value_heads must be a positive multiple of linear_num_key_heads")
	case c.Taps < 2 || c.Taps > kernel.MaxConvTaps:
		return fmt.Errorf("linear_conv_kernel_dim is %d, want 2 to %d", c.Taps, kernel.MaxConvTaps)
	}
	return nil
}

// linearLayers reports for each layer whether it has linear attention.
func (c *config) linearLayers() []bool {
	flags := arch.AllButEvery(int(c.FullEvery), int(c.Layers))
	for i, kind := range c.LayerTypes {
		flags[i] = kind == linearLayer
	}
	return flags
}

// addDeltaSettings adds GGUF metadata, without the architecture in the keys.
func (c *config) addDeltaSettings(values map[string]any) {
	sections := []int64{11, 11, 10, 0}
	copy(sections, c.RoPE.Sections)
	maps.Copy(values, map[string]any{
		"ssm.conv_kernel": c.Taps, "ssm.state_size": c.KeyHead, "ssm.group_count": c.KeyHeads,
		"ssm.time_step_rank": c.ValueHeads, "ssm.inner_size": c.ValueHeads * c.ValueHead,
		"rope.dimension_sections": sections, "expert_shared_feed_forward_length": c.SharedHidden,
	})
	if period, _ := periodOrList(c.linearLayers()).(int64); period > 0 {
		values["full_attention_interval"] = period
	} else {
		values["attention.recurrent_layers"] = c.linearLayers()
	}
}

func (t *translator) checkLinearLayers() error {
	for i, linear := range t.linearLayers() {
		if linear != (t.sources[fmt.Sprintf("blk.%d.ssm_a", i)] != nil) {
			return fmt.Errorf("the tensors of layer %d do not match layer_types or full_attention_interval", i)
		}
	}
	return nil
}

var deltaNetName = regexp.MustCompile(`\.(ssm_\w+|attn_qkv|attn_gate)`)

// addDeltaNet converts a tensor of a gated delta network. Hugging Face models keep the value heads of one key head
// together, whereas in GGUF value head h belongs to key head h mod KeyHeads.
func (t *translator) addDeltaNet(name string, s source) error {
	// The tensor consists of runs of equal blocks. A run has some blocks that stay, and then one for each value head.
	kind, staying, runs := deltaNetName.FindStringSubmatch(name)[1], int64(0), int64(1)
	switch kind {
	case "ssm_norm":
		t.file.Tensors[name] = s.Tensor
		return nil
	case "attn_qkv", "ssm_conv1d":
		staying = 2 * t.KeyHeads
	case "ssm_out":
		runs = t.Dim
	}
	if len(s.Shape) == 3 && s.Shape[1] == 1 {
		s.Shape = slices.Delete(s.Shape, 1, 2)
	}
	run := staying + t.ValueHeads
	if n := int64(s.Elements()); n%(runs*run) != 0 || kind == "ssm_a" && n != run {
		return fmt.Errorf("shape %d does not match linear_num_key_heads and linear_num_value_heads", s.Shape)
	}
	size := int64(s.Size) / (runs * run)
	t.file.Tensors[name] = s.Tensor
	if t.ValueHeads > t.KeyHeads {
		t.file.AddApart(name, s.Type, s.Shape, blockReader{size, runs * run, func(block int64) (io.ReaderAt, int64) {
			if h := block%run - staying; h >= 0 {
				block += h%t.KeyHeads*(t.ValueHeads/t.KeyHeads) + h/t.KeyHeads - h
			}
			return s.data, block * size
		}})
	}
	if kind != "ssm_a" {
		return nil
	}
	rates, err := t.file.Floats(t.file.Tensors[name])
	for i, logarithm := range rates {
		rates[i] = -float32(math.Exp(float64(logarithm)))
	}
	t.addVector(name, rates)
	return err
}
