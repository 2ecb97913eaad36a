// Package huggingface presents a Hugging Face Llama model as the equivalent GGUF file.
//
// The model is one safetensors file with its config.json and tokenizer.json. Translating it lets one loader serve
// both formats.
package huggingface

import (
	"fmt"
	"io"
	"regexp"
	"slices"
	"strings"

	"idlemesh/gpu/model/gguf"
	"idlemesh/gpu/model/internal/safetensors"
)

var ggufTypes = map[string]gguf.Type{"F32": gguf.F32, "F16": gguf.F16, "BF16": gguf.BF16}

// Read parses the header of the safetensors file r, of size bytes, which must hold a whole Llama model. The File
// keeps r to read tensor data later.
func Read(r io.ReaderAt, size int64, config, tokenizer []byte) (*gguf.File, error) {
	c, err := readConfig(config)
	if err != nil {
		return nil, fmt.Errorf("config: %w: %v", gguf.ErrFormat, err)
	}
	values := c.values()
	if err := addTokenizer(values, tokenizer, c.Vocab); err != nil {
		return nil, fmt.Errorf("tokenizer: %w: %v", gguf.ErrFormat, err)
	}
	data := &permutedReader{r: r}
	tensors, err := readTensors(data, uint64(max(size, 0)), c)
	if err != nil {
		return nil, fmt.Errorf("model: %w: %v", gguf.ErrFormat, err)
	}
	return gguf.New(data, values, tensors), nil
}

// readTensors returns the tensors by their GGUF names. Tensors whose rows need reordering are registered with the
// permutedReader.
func readTensors(data *permutedReader, size uint64, c config) (map[string]gguf.Tensor, error) {
	header, err := safetensors.ReadHeader(data.r, size)
	if err != nil {
		return nil, err
	}
	tensors := map[string]gguf.Tensor{}
	for _, original := range header.Names() {
		if strings.HasSuffix(original, ".rotary_emb.inv_freq") { // The frequencies are computed from the config.
			continue
		}
		name, err := ggufName(original)
		if err != nil {
			return nil, err
		}
		t, err := ggufTensor(header, original)
		if heads := c.ropeHeads(name); err == nil && heads > 0 {
			t.Apart, err = true, data.permute(t, heads)
		}
		if err != nil {
			return nil, fmt.Errorf("tensor %s: %v", original, err)
		}
		tensors[name] = t
	}
	if c.Shared {
		delete(tensors, "output.weight")
	}
	return tensors, nil
}

func ggufTensor(header *safetensors.Header, name string) (gguf.Tensor, error) {
	t, err := header.Tensor(name)
	if err != nil {
		return gguf.Tensor{}, err
	}
	if len(t.Shape) == 0 || len(t.Shape) > 2 {
		return gguf.Tensor{}, fmt.Errorf("shape %d is neither a vector nor a matrix", t.Shape)
	}
	slices.Reverse(t.Shape)
	start, end := t.Offsets[0], t.Offsets[1]
	return gguf.Tensor{
		Type: ggufTypes[t.DType], Shape: t.Shape, Offset: header.DataStart + start, Size: end - start,
	}, nil
}

// ggufNames maps Hugging Face module names to GGUF names, both without the layer prefix.
var ggufNames = map[string]string{
	"model.embed_tokens":       "token_embd",
	"model.norm":               "output_norm",
	"lm_head":                  "output",
	"input_layernorm":          "attn_norm",
	"post_attention_layernorm": "ffn_norm",
	"self_attn.q_proj":         "attn_q",
	"self_attn.k_proj":         "attn_k",
	"self_attn.v_proj":         "attn_v",
	"self_attn.o_proj":         "attn_output",
	"mlp.gate_proj":            "ffn_gate",
	"mlp.up_proj":              "ffn_up",
	"mlp.down_proj":            "ffn_down",
}

var tensorName = regexp.MustCompile(`^(?:model\.layers\.(\d{1,5})\.)?(.+)\.(weight|bias)$`)

func ggufName(original string) (string, error) {
	m := tensorName.FindStringSubmatch(original)
	if m == nil || ggufNames[m[2]] == "" {
		return "", fmt.Errorf("tensor %.80q is not part of a Llama model", original)
	}
	name := ggufNames[m[2]] + "." + m[3]
	if m[1] != "" {
		name = "blk." + m[1] + "." + name
	}
	return name, nil
}
