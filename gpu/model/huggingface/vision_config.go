package huggingface

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"math"
	"slices"

	"idlemesh/gpu/model/gguf"
	"idlemesh/gpu/model/internal/vision"
)

// A towerFamily holds the defaults that transformers has for config.json and for the image processor, as JSON.
type towerFamily struct {
	kind              vision.Kind
	config, processor string
}

var (
	idefics3Tower = towerFamily{vision.Idefics3,
		`{"image_token_id":128257, "scale_factor":2, "vision_config":{"hidden_size":1152, "intermediate_size":3072,
		"num_hidden_layers":12, "num_attention_heads":16, "image_size":224, "patch_size":32}}`,
		`{"resample":1, "size":{"longest_edge":1456}, "max_image_size":{"longest_edge":364}, "do_image_splitting":true}`}
	gemma3Tower = towerFamily{vision.Gemma3,
		`{"image_token_index":262144, "boi_token_index":255999, "eoi_token_index":256000, "mm_tokens_per_image":256,
		"vision_config":{"model_type":"siglip_vision_model", "hidden_size":768, "intermediate_size":3072,
		"num_hidden_layers":12, "num_attention_heads":12, "image_size":224, "patch_size":16}}`,
		`{"resample":2, "size":{"height":224, "width":224}}`}
	gemma4Tower = towerFamily{vision.Gemma4,
		`{"image_token_id":258880, "boi_token_id":255999, "eoi_token_id":258882, "vision_config":{"hidden_size":768,
		"intermediate_size":3072, "num_hidden_layers":16, "num_attention_heads":12, "num_key_value_heads":12,
		"head_dim":64, "patch_size":16, "pooling_kernel_size":3, "position_embedding_size":10240, "rope_theta":100}}`,
		`{"resample":3, "do_normalize":false, "image_mean":0, "image_std":1, "patch_size":16, "pooling_kernel_size":3,
		"max_soft_tokens":280}`}
	qwen35Tower = towerFamily{vision.Qwen35,
		`{"image_token_id":248056, "vision_config":{"hidden_size":1152, "intermediate_size":4304, "depth":27,
		"num_heads":16, "patch_size":16, "spatial_merge_size":2, "num_position_embeddings":2304, "rope_theta":1e4}}`,
		`{"resample":3, "size":{"shortest_edge":3136, "longest_edge":1003520}, "patch_size":14, "merge_size":2,
		"image_mean":[0.48145466,0.4578275,0.40821073], "image_std":[0.26862954,0.26130258,0.27577711]}`}

	towerFamilies = map[string]towerFamily{
		"idefics3": idefics3Tower, "smolvlm": idefics3Tower, "gemma3": gemma3Tower, "gemma4": gemma4Tower,
		"qwen3_5": qwen35Tower, "qwen3_5_moe": qwen35Tower,
	}
)

const commonTower = `{"vision_config":{"hidden_act":"gelu_pytorch_tanh", "hidden_activation":"gelu_pytorch_tanh",
	"layer_norm_eps":1e-6, "rms_norm_eps":1e-6}}`

// multimodalConfig holds the keys of config.json that concern images, for all families.
type multimodalConfig struct {
	Token      int32 `json:"image_token_id"`
	Begin      int32 `json:"boi_token_id"`
	End        int32 `json:"eoi_token_id"`
	OldToken   int32 `json:"image_token_index"`
	OldBegin   int32 `json:"boi_token_index"`
	OldEnd     int32 `json:"eoi_token_index"`
	Shuffle    int   `json:"scale_factor"`
	TokenCount int   `json:"mm_tokens_per_image"`

	Vision visionConfig `json:"vision_config"`
	Text   struct {
		Pad           int32 `json:"pad_token_id"`
		Bidirectional any   `json:"use_bidirectional_attention"`
		RoPE          mrope `json:"rope_parameters"`
		Scaling       mrope `json:"rope_scaling"`
	} `json:"text_config"`
}

type mrope struct {
	Sections [3]int `json:"mrope_section"`
}

type visionConfig struct {
	ModelType  string  `json:"model_type"`
	Dim        int     `json:"hidden_size"`
	Hidden     int     `json:"intermediate_size"`
	Layers     int     `json:"num_hidden_layers"`
	Heads      int     `json:"num_attention_heads"`
	Side       int     `json:"image_size"`
	Patch      int     `json:"patch_size"`
	Activation string  `json:"hidden_act"`
	Epsilon    float64 `json:"layer_norm_eps"`
	RoPEBase   float64 `json:"rope_theta"`
	RoPE       rope    `json:"rope_parameters"`
	Scaling    rope    `json:"rope_scaling"`

	KVHeads         int     `json:"num_key_value_heads"` // Gemma 4
	Head            int     `json:"head_dim"`
	GemmaActivation string  `json:"hidden_activation"`
	GemmaEpsilon    float64 `json:"rms_norm_eps"`
	Pooling         int     `json:"pooling_kernel_size"`
	AxisPositions   int     `json:"position_embedding_size"`
	Clipped         bool    `json:"use_clipped_linears"`
	Standardized    bool    `json:"standardize"`

	Depth     int `json:"depth"` // Qwen
	QwenHeads int `json:"num_heads"`
	Merge     int `json:"spatial_merge_size"`
	Positions int `json:"num_position_embeddings"`
}

// siglipTextConfig is like textConfig for SmolVLM and Gemma 3, whose text_config leaves out default values.
func siglipTextConfig(b []byte) []byte {
	var outer, text map[string]json.RawMessage
	var id identity
	_, _ = json.Unmarshal(b, &outer), json.Unmarshal(b, &id) // The caller reports a file that is not valid.
	defaults := map[vision.Kind]string{
		vision.Idefics3: `{"model_type":"llama", "hidden_size":4096, "intermediate_size":11008, "num_hidden_layers":32,
			"num_attention_heads":32}`,
		vision.Gemma3: `{"model_type":"gemma3_text", "vocab_size":262208, "hidden_size":2304, "intermediate_size":9216,
			"num_hidden_layers":26, "num_attention_heads":8, "max_position_embeddings":131072}`,
	}[towerFamilies[id.ModelType].kind]
	if defaults == "" || overlay(&text, defaults, string(outer["text_config"])) != nil || text == nil {
		return b
	}
	delete(text, "eos_token_id") // SmolVLM keeps one here that does not end its answers.
	if id.ModelType == "gemma3" {
		delete(text, "final_logit_softcapping") // Gemma3ForConditionalGeneration does not apply it.
	}
	maps.DeleteFunc(outer, func(key string, _ json.RawMessage) bool {
		return key != "quantization_config" && key != "tie_word_embeddings" && key != "eos_token_id"
	})
	maps.Copy(text, outer)
	b, _ = json.Marshal(text) // The values have just been parsed.
	return b
}

// overlay decodes several JSON objects into v, so that later keys replace earlier ones.
func overlay(v any, objects ...string) (err error) {
	for _, o := range objects {
		err = cmp.Or(err, json.Unmarshal([]byte(o), v))
	}
	return err
}

// addTower adds the metadata of the model's vision tower. As in transformers, a model takes images only if the
// repository has the settings of an image processor.
func (m *Model) addTower(read ReadFunc) error {
	b, err := read.limited("config.json", maxConfigSize)
	var outer struct {
		identity
		Vision any `json:"vision_config"`
	}
	err = cmp.Or(err, json.Unmarshal(b, &outer))
	family, known := towerFamilies[outer.ModelType]
	m.config.multimodal = known
	if err != nil || !known || outer.Vision == nil {
		return err
	}
	p, err := readProcessor(read, family)
	if p == nil || err != nil {
		return err
	}
	var mm multimodalConfig
	if err = overlay(&mm, commonTower, family.config, string(b)); err == nil {
		m.config.tower, err = mm.tower(family.kind)
	}
	c := m.config.tower
	if err == nil {
		err = cmp.Or(p.apply(c), m.findImageTokens(read, c), c.Validate(), c.Store(m.values))
	}
	if err != nil {
		return fmt.Errorf("config.json or the image processor: %w: %v", gguf.ErrFormat, err)
	}
	return m.addProcessorTemplate(read)
}

// findImageTokens prefers the tokens that the tokenizer names for the ends of an image, because transformers'
// processors write those whatever config.json says.
func (m *Model) findImageTokens(read ReadFunc, c *vision.Config) error {
	var named struct {
		Begin tokenText `json:"boi_token"`
		End   tokenText `json:"eoi_token"`
	}
	_, err := read.decode("tokenizer_config.json", maxConfigSize, &named)
	for id, text := range map[*int32]tokenText{&c.Begin: named.Begin, &c.End: named.End} {
		if i := slices.Index(m.values[tokenizerKey+"tokens"].([]string), string(text)); text != "" && i >= 0 {
			*id = int32(i)
		}
	}
	return err
}

// addProcessorTemplate reads the file in which older processors keep the chat template that knows images.
func (m *Model) addProcessorTemplate(read ReadFunc) error {
	if _, err := read("chat_template.jinja"); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	var s settings
	_, err := read.decode("chat_template.json", 1<<20, &s)
	if s.Template.chat != "" {
		m.values["tokenizer.chat_template"] = s.Template.chat
	}
	return err
}

func (mm *multimodalConfig) tower(kind vision.Kind) (*vision.Config, error) {
	v, merge, root := mm.Vision, mm.Shuffle, func(n int) int { return int(math.Sqrt(float64(max(n, 1)))) }
	heads, base := cmp.Or(v.Heads, v.QwenHeads), cmp.Or(v.RoPE.Base, v.RoPEBase)
	c := &vision.Config{
		Kind: kind, Dim: v.Dim, Hidden: wholeBlocks(v.Hidden), Layers: cmp.Or(v.Layers, v.Depth), Epsilon: v.Epsilon,
		Heads: heads, KVHeads: heads, Head: v.Dim / max(heads, 1), Patch: v.Patch, Positions: v.Side / max(v.Patch, 1),
		Token: cmp.Or(mm.Token, mm.OldToken), Begin: cmp.Or(mm.Begin, mm.OldBegin), End: cmp.Or(mm.End, mm.OldEnd),
	}
	switch kind {
	case vision.Gemma3:
		merge, c.Bidirectional = c.Positions/root(mm.TokenCount), true
	case vision.Gemma4:
		merge, c.Positions, c.KVHeads, c.Head, c.RoPEBase = v.Pooling, v.AxisPositions, v.KVHeads, v.Head, base
		c.Epsilon, c.Clipped, c.Standardized, v.Activation = v.GemmaEpsilon, v.Clipped, v.Standardized, v.GemmaActivation
		c.Pad, c.Bidirectional = mm.Text.Pad, mm.Text.Bidirectional == "vision"
	case vision.Qwen35:
		merge, c.Positions, c.Epsilon, c.RoPEBase = v.Merge, root(v.Positions), 1e-6, base
		c.Sections = cmp.Or(mm.Text.Scaling.Sections, mm.Text.RoPE.Sections, [3]int{11, 11, 10})
	}
	c.Processor.Cell = merge * v.Patch
	switch {
	case v.Activation != "gelu_pytorch_tanh" && v.Activation != "gelu_new":
		return nil, fmt.Errorf("hidden_act or hidden_activation of vision_config is %.40q, want gelu_pytorch_tanh",
			v.Activation)
	case v.RoPE.kind() != "default" && v.RoPE.kind() != "axial" || !v.Scaling.empty():
		return nil, errors.New("vision_config needs the rope_type axial, and no rope_scaling")
	case kind == vision.Gemma3 && v.ModelType != "siglip_vision_model":
		return nil, fmt.Errorf("model_type of vision_config is %.40q, want siglip_vision_model", v.ModelType)
	}
	return c, nil
}
