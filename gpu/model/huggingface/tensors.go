package huggingface

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"idlemesh/gpu/model/gguf"
	"idlemesh/gpu/model/internal/arch"
	"idlemesh/gpu/model/internal/safetensors"
)

var ggufTypes = map[string]gguf.Type{"F32": gguf.F32, "F16": gguf.F16, "BF16": gguf.BF16}

// ggufNames maps Hugging Face module names to GGUF names, both without the layer prefix and the expert's number.
var ggufNames = map[string]string{
	"model.embed_tokens":          "token_embd",
	"model.norm":                  "output_norm",
	"lm_head":                     "output",
	"input_layernorm":             "attn_norm",
	"post_attention_layernorm":    "ffn_norm", // See ggufName for models with post-norms.
	"pre_feedforward_layernorm":   "ffn_norm",
	"post_feedforward_layernorm":  "post_ffw_norm",
	"self_attn.q_proj":            "attn_q",
	"self_attn.k_proj":            "attn_k",
	"self_attn.v_proj":            "attn_v",
	"self_attn.qkv_proj":          "attn_qkv",
	"self_attn.o_proj":            "attn_output",
	"self_attn.q_norm":            "attn_q_norm",
	"self_attn.k_norm":            "attn_k_norm",
	"mlp.gate_proj":               "ffn_gate",
	"mlp.up_proj":                 "ffn_up",
	"mlp.gate_up_proj":            "ffn_up",
	"mlp.down_proj":               "ffn_down",
	"mlp.gate":                    "ffn_gate_inp",
	"mlp.experts.gate_proj":       "ffn_gate_exps",
	"mlp.experts.up_proj":         "ffn_up_exps",
	"mlp.experts.down_proj":       "ffn_down_exps",
	"block_sparse_moe.gate":       "ffn_gate_inp",
	"block_sparse_moe.experts.w1": "ffn_gate_exps",
	"block_sparse_moe.experts.w3": "ffn_up_exps",
	"block_sparse_moe.experts.w2": "ffn_down_exps",

	"model.embed_tokens_per_layer":     "per_layer_token_embd",
	"model.per_layer_model_projection": "per_layer_model_proj",
	"model.per_layer_projection_norm":  "per_layer_proj_norm",
	"per_layer_input_gate":             "inp_gate",
	"per_layer_projection":             "proj",
	"post_per_layer_input_norm":        "post_norm",
	"router.proj":                      "ffn_gate_inp",
	"pre_feedforward_layernorm_2":      "pre_ffw_norm_2",
	"post_feedforward_layernorm_1":     "post_ffw_norm_1",
	"post_feedforward_layernorm_2":     "post_ffw_norm_2",
}

// bareNames is like ggufNames for the tensors of a layer that are neither a module's weight nor its bias.
var bareNames = map[string]string{
	"layer_scalar":            "layer_output_scale.weight",
	"router.scale":            "ffn_gate_inp.scale",
	"router.per_expert_scale": "ffn_down_exps.scale",
	"experts.gate_up_proj":    "ffn_gate_up_exps.weight",
	"experts.down_proj":       "ffn_down_exps.weight",
}

var (
	layerName = regexp.MustCompile(`^model\.layers\.(\d{1,5})\.(.+)$`)
	// RoPE's frequencies are computed from the config, and text needs no encoder of images or audio.
	unneeded = regexp.MustCompile(`\.rotary_emb\.inv_freq$|^model\.((vision|audio)_tower|embed_(vision|audio))\.`)
)

var tensorName = regexp.MustCompile(
	`^(?:model\.layers\.(\d{1,5})\.)?(?:(.+\.experts\.)(\d{1,4})\.)?(.+)\.(weight|bias)$`)

// ggufName returns the GGUF name of a tensor, and the number of its expert or zero.
func (c *config) ggufName(original string) (name string, expert int, err error) {
	original = strings.Replace(original, "model.language_model.", "model.", 1)
	if m := layerName.FindStringSubmatch(original); m != nil && bareNames[m[2]] != "" {
		return "blk." + m[1] + "." + bareNames[m[2]], 0, nil
	}
	m := tensorName.FindStringSubmatch(original)
	if m == nil || ggufNames[m[2]+m[4]] == "" || m[3] != "" && c.family.MixedLayers {
		return "", 0, fmt.Errorf("it is not part of a %s model", c.ModelType)
	}
	if name = ggufNames[m[2]+m[4]]; c.family.Norms != arch.PreNorm && m[4] == "post_attention_layernorm" {
		name = "post_attention_norm"
	}
	if m[5] == "bias" && !c.hasBias(name) {
		return "", 0, fmt.Errorf("a %s model with these values of attention_bias and mlp_bias has no such bias", c.ModelType)
	}
	if m[1] != "" {
		name = "blk." + m[1] + "." + name
	}
	expert, _ = strconv.Atoi(cmp.Or(m[3], "0")) // The pattern allows only digits.
	return name + "." + m[5], expert, nil
}

// hasBias reports whether transformers gives a bias to the module with a GGUF name.
func (c *config) hasBias(module string) bool {
	if c.ModelType == "qwen2" {
		return module == "attn_q" || module == "attn_k" || module == "attn_v"
	}
	return c.AttentionBias && strings.HasPrefix(module, "attn_") || c.MLPBias && strings.HasPrefix(module, "ffn_")
}

// A source is a tensor in a shard.
type source struct {
	gguf.Tensor
	data *io.SectionReader
}

// A translator adds the tensors of the shards to a GGUF file.
type translator struct {
	config
	file    *gguf.File
	sources map[string]map[int]source // by GGUF name and expert
	count   int
}

// maxTensors bounds the tensors of all shards together. Qwen3-235B has 36,945.
const maxTensors = 1 << 17

func newTranslator(c config, f *gguf.File) translator {
	return translator{config: c, file: f, sources: map[string]map[int]source{}}
}

func (t *translator) readShard(r *io.SectionReader, index int) error {
	header, err := safetensors.ReadHeader(r, uint64(r.Size()))
	if err != nil {
		return err
	}
	total := uint64(0)
	for _, original := range header.Names() {
		if unneeded.MatchString(original) || t.inTower(original) {
			continue
		}
		size, err := t.addSource(r, index, header, original)
		if err != nil {
			return fmt.Errorf("tensor %.80q: %v", original, err)
		}
		// Tensors that share their bytes would let a small file convert to a huge one.
		if total += size; total > uint64(r.Size())-header.DataStart {
			return fmt.Errorf("tensor %.80q overlaps another tensor", original)
		}
	}
	return t.readTower(r, index, header)
}

func (t *translator) addSource(r io.ReaderAt, shard int, h *safetensors.Header, original string) (uint64, error) {
	name, expert, err := t.ggufName(languagePrefix.ReplaceAllString(original, "$1"))
	if err != nil {
		return 0, err
	}
	x, err := h.Tensor(original)
	if err != nil {
		return 0, err
	}
	stacked := t.family.MixedLayers && len(x.Shape) == 3 && strings.HasSuffix(name, "_exps.weight")
	if len(x.Shape) == 0 || len(x.Shape) > 2 && !stacked {
		return 0, fmt.Errorf("shape %d is neither a vector nor a matrix", x.Shape)
	}
	if _, twice := t.sources[name][expert]; twice || t.count == maxTensors {
		return 0, fmt.Errorf("it is a duplicate, or exceeds the limit of %d tensors", maxTensors)
	}
	if t.count++; t.sources[name] == nil {
		t.sources[name] = map[int]source{}
	}
	slices.Reverse(x.Shape)
	offset, size := h.DataStart+x.Offsets[0], x.Offsets[1]-x.Offsets[0]
	t.sources[name][expert] = source{
		gguf.Tensor{Type: ggufTypes[x.DType], Shape: x.Shape, Offset: offset, Size: size, Split: shard},
		io.NewSectionReader(r, int64(offset), int64(size)),
	}
	return size, nil
}

// finish adds every tensor in GGUF's layout.
func (t *translator) finish() error {
	err := t.tieEmbeddings()
	if err == nil && t.family.MixedLayers {
		err = t.checkMixedTensors()
	}
	if err != nil {
		return err
	}
	for _, name := range slices.Sorted(maps.Keys(t.sources)) {
		switch s := t.sources[name][0]; {
		case strings.Contains(name, "_exps.") && !t.family.MixedLayers: // Gemma 4 stores its experts stacked.
			err = t.stackExperts(name)
		case t.family.NormOffset && strings.HasSuffix(name, "norm.weight"):
			err = t.addOne(name, s.Tensor)
		case !t.family.NeoXRoPE && strings.Contains(name, ".attn_q."):
			err = t.interleave(name, s, uint64(t.Heads))
		case !t.family.NeoXRoPE && strings.Contains(name, ".attn_k."):
			err = t.interleave(name, s, uint64(t.KVHeads))
		default:
			t.file.Tensors[name] = s.Tensor
		}
		if err != nil {
			return fmt.Errorf("tensor %s: %v", name, err)
		}
	}
	for name, values := range t.ropeTensors() {
		t.addVector(name, values)
	}
	return nil
}

// tieEmbeddings drops a language model head that only repeats the embedding. Like transformers, it keeps one that
// differs, whatever config.json says.
func (t *translator) tieEmbeddings() error {
	head, hasHead := t.sources["output.weight"][0]
	embedding, hasEmbedding := t.sources["token_embd.weight"][0]
	if hasEmbedding && !hasHead && !t.Shared {
		return errors.New("the shards have no lm_head, but tie_word_embeddings is not set")
	}
	if !t.Shared || !hasHead || !hasEmbedding || head.Type != embedding.Type || head.Size != embedding.Size {
		return nil
	}
	same, other := true, make([]byte, 1<<18)
	err := t.file.Chunks(head.Tensor, uint64(len(other)), func(off uint64, p []byte) error {
		_, err := io.ReadFull(io.NewSectionReader(embedding.data, int64(off), int64(len(p))), other[:len(p)])
		same = same && bytes.Equal(p, other[:len(p)])
		return err
	})
	if same {
		delete(t.sources, "output.weight")
	}
	return err
}

func (t *translator) addVector(name string, values []float32) {
	data, _ := binary.Append(nil, binary.LittleEndian, values) // float32 has a fixed size.
	t.file.AddApart(name, gguf.F32, []uint64{uint64(len(values))}, bytes.NewReader(data))
}

// addOne converts a norm of Gemma, which scales by one plus the stored weight.
func (t *translator) addOne(name string, x gguf.Tensor) error {
	if len(x.Shape) != 1 || x.Shape[0] > maxDimension {
		return fmt.Errorf("shape %d is not that of a norm", x.Shape)
	}
	values, err := t.file.Floats(x)
	for i := range values {
		values[i]++
	}
	t.addVector(name, values)
	return err
}

// interleave reorders the rows of a query or key projection. RoPE rotates pairs of elements, which are half a head
// apart in Hugging Face models and adjacent in GGUF's llama architecture.
func (t *translator) interleave(name string, s source, heads uint64) error {
	rows := s.Shape[len(s.Shape)-1]
	if rows%(2*heads) != 0 {
		return errors.New("its rows do not divide evenly into the attention heads that config.json declares")
	}
	head, size := int64(rows/heads), int64(s.Size/rows)
	t.file.AddApart(name, s.Type, s.Shape, blockReader{size, int64(rows), func(row int64) (io.ReaderAt, int64) {
		i := row % head
		return s.data, (row - i + i%2*(head/2) + i/2) * size
	}})
	return nil
}

// stackExperts joins the matrices of all experts into one tensor with three dimensions.
func (t *translator) stackExperts(name string) error {
	all := t.sources[name]
	if int64(len(all)) != t.Experts {
		return fmt.Errorf("the shards have %d experts, but config.json declares %d", len(all), t.Experts)
	}
	for i := range len(all) {
		if e, ok := all[i]; !ok || e.Type != all[0].Type || !slices.Equal(e.Shape, all[0].Shape) {
			return fmt.Errorf("expert %d is missing, or differs from the first in type or shape", i)
		}
	}
	t.file.AddApart(name, all[0].Type, append(slices.Clone(all[0].Shape), uint64(len(all))),
		blockReader{int64(all[0].Size), t.Experts, func(i int64) (io.ReaderAt, int64) { return all[int(i)].data, 0 }})
	return nil
}

// A blockReader concatenates blocks of equal size, each of which may lie anywhere.
type blockReader struct {
	size, count int64
	locate      func(block int64) (r io.ReaderAt, off int64)
}

func (b blockReader) ReadAt(p []byte, off int64) (n int, err error) {
	for n < len(p) {
		block, within := (off+int64(n))/b.size, (off+int64(n))%b.size
		if block >= b.count {
			return n, io.EOF
		}
		r, start := b.locate(block)
		want := int(min(int64(len(p)-n), b.size-within))
		got, err := r.ReadAt(p[n:n+want], start+within)
		if n += got; got < want {
			return n, err
		}
	}
	return n, nil
}
