// Package huggingface reads language models as Hugging Face keeps them, a safetensors file with its
// config.json and tokenizer.json, and shows them as the GGUF files that they would be.
package huggingface

import (
	"encoding/binary"
	"encoding/json"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strings"

	"idlemesh/gpu/model/gguf"
)

const (
	mostHeader  = 1 << 26 // bytes, as for GGUF
	mostTensors = 1 << 16
	mostBytes   = 1 << 40 // of a tensor
	metadata    = "__metadata__"
)

// types that can be read, by their names in safetensors.
var types = map[string]struct {
	as   gguf.Type
	size uint64 // bytes of a number
}{"F32": {gguf.F32, 4}, "F16": {gguf.F16, 2}, "BF16": {gguf.BF16, 2}}

// Read reads the header of the safetensors file r, of size bytes, which has a whole model of the
// family llama. It asks r for more when tensors are read.
func Read(r io.ReaderAt, size int64, config, tokenizer []byte) (*gguf.File, error) {
	c, err := readConfig(config)
	if err != nil {
		return nil, fmt.Errorf("config: %w: %v", gguf.ErrFormat, err)
	}
	values := c.values()
	if err := vocabulary(values, tokenizer, c.Vocab); err != nil {
		return nil, fmt.Errorf("tokenizer: %w: %v", gguf.ErrFormat, err)
	}
	t := &turned{r: r}
	tensors, err := t.tensors(uint64(max(size, 0)), c)
	if err != nil {
		return nil, fmt.Errorf("model: %w: %v", gguf.ErrFormat, err)
	}
	return gguf.New(t, values, tensors), nil
}

// entry is what the header says of a tensor.
type entry struct {
	Type    string    `json:"dtype"`
	Shape   []uint64  `json:"shape"` // the length of a row last
	Offsets [2]uint64 `json:"data_offsets"`
}

func (t *turned) tensors(size uint64, c config) (map[string]gguf.Tensor, error) {
	var length [8]byte
	if _, err := t.r.ReadAt(length[:], 0); err != nil {
		return nil, fmt.Errorf("it has %d bytes", size)
	}
	n := binary.LittleEndian.Uint64(length[:])
	if n > mostHeader || n+8 > size {
		return nil, fmt.Errorf("neither GGUF nor safetensors: a header of %d bytes in a file of %d", n, size)
	}
	var header map[string]json.RawMessage
	if err := json.NewDecoder(io.NewSectionReader(t.r, 8, int64(n))).Decode(&header); err != nil {
		return nil, fmt.Errorf("header: %v", err)
	}
	if len(header) > mostTensors {
		return nil, fmt.Errorf("%d tensors", len(header))
	}
	tensors := map[string]gguf.Tensor{}
	for theirs, text := range header {
		if theirs == metadata || strings.HasSuffix(theirs, ".rotary_emb.inv_freq") { // follows from the config
			continue
		}
		name, err := rename(theirs)
		if err != nil {
			return nil, err
		}
		x, err := place(text, size-8-n)
		if err != nil {
			return nil, fmt.Errorf("tensor %s: %v", theirs, err)
		}
		x.Offset += 8 + n
		if heads := c.turns(name); heads > 0 {
			if x.Apart, err = true, t.turn(x, heads); err != nil {
				return nil, fmt.Errorf("tensor %s: %v", theirs, err)
			}
		}
		tensors[name] = x
	}
	if c.Shared {
		delete(tensors, "output.weight")
	}
	return tensors, nil
}

// place reads an entry of a file that has so many bytes of numbers.
func place(text []byte, size uint64) (x gguf.Tensor, err error) {
	var e entry
	if err := json.Unmarshal(text, &e); err != nil {
		return x, err
	}
	typ, ok := types[e.Type]
	if !ok {
		return x, fmt.Errorf("its numbers are %q, want F32, F16 or BF16", e.Type)
	}
	n := typ.size
	for _, d := range e.Shape {
		if d == 0 || d > mostBytes/n {
			return x, fmt.Errorf("a side of %d", d)
		}
		n *= d
	}
	from, to := e.Offsets[0], e.Offsets[1]
	if len(e.Shape) == 0 || len(e.Shape) > 2 || from > to || to > size || to-from != n {
		return x, fmt.Errorf("shape %d at %d of %d bytes", e.Shape, e.Offsets, size)
	}
	slices.Reverse(e.Shape)
	return gguf.Tensor{Type: typ.as, Shape: e.Shape, Offset: from, Size: n}, nil
}

// names of tensors in GGUF files, by those in safetensors. Of a layer's both lack its beginning.
var names = map[string]string{
	"model.embed_tokens": "token_embd", "model.norm": "output_norm", "lm_head": "output",
	"input_layernorm": "attn_norm", "post_attention_layernorm": "ffn_norm",
	"self_attn.q_proj": "attn_q", "self_attn.k_proj": "attn_k", "self_attn.v_proj": "attn_v", "self_attn.o_proj": "attn_output",
	"mlp.gate_proj": "ffn_gate", "mlp.up_proj": "ffn_up", "mlp.down_proj": "ffn_down",
}

var parts = regexp.MustCompile(`^(?:model\.layers\.(\d{1,5})\.)?(.+)\.(weight|bias)$`)

func rename(theirs string) (string, error) {
	m := parts.FindStringSubmatch(theirs)
	if m == nil || names[m[2]] == "" {
		return "", fmt.Errorf("a tensor %.80q, which models of the family llama do not have", theirs)
	}
	name := names[m[2]] + "." + m[3]
	if m[1] != "" {
		name = "blk." + m[1] + "." + name
	}
	return name, nil
}
