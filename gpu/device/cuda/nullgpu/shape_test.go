//go:build slow && linux && cgo

package nullgpu_test

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"idlemesh/gpu/model/gguf"
)

// A shape holds the dimensions of a published model.
type shape struct {
	family                                              string
	layers, dim, hidden, heads, kvHeads, vocab, experts uint64
}

var (
	llama3With8B  = shape{"llama", 32, 4096, 14336, 32, 8, 128256, 0}
	qwen3With30B  = shape{"qwen3moe", 48, 2048, 768, 32, 4, 151936, 128}
	smolLM3With3B = shape{"smollm3", 36, 2048, 11008, 16, 4, 128256, 0}
	graniteWith8B = shape{"granite", 40, 4096, 12800, 32, 8, 49152, 0}
	olmo2With7B   = shape{"olmo2", 32, 4096, 11008, 32, 32, 100352, 0}
	gemma4With26B = shape{"gemma4", 30, 2816, 2112, 16, 8, 262144, 128}
	gemma4With31B = shape{"gemma4", 60, 5376, 21504, 32, 16, 262144, 0}
	qwen35With9B  = shape{"qwen35", 32, 4096, 12288, 16, 4, 248320, 0}
	qwen35With35B = shape{"qwen35moe", 40, 2048, 512, 16, 2, 248320, 256}
	gptOSSWith20B = shape{"gpt-oss", 24, 2880, 2880, 64, 8, 201088, 32}
)

const headDim = 128

func (s shape) metadata() map[string]any {
	// The vocabulary has no letters, so each letter of a prompt becomes one byte token.
	pieces, kinds := []string{"<unk>", "<s>", "</s>", "▁"}, []int64{2, 3, 3, 1}
	for b := range 256 {
		pieces, kinds = append(pieces, fmt.Sprintf("<0x%02X>", b)), append(kinds, 6)
	}
	for i := len(pieces); i < int(s.vocab); i++ {
		pieces, kinds = append(pieces, fmt.Sprint("▁w", i)), append(kinds, 1)
	}
	values := map[string]any{
		"general.architecture": s.family, "tokenizer.ggml.model": "llama", "tokenizer.ggml.tokens": pieces,
		"tokenizer.ggml.token_type": kinds, "tokenizer.ggml.scores": make([]float64, s.vocab),
		"tokenizer.ggml.bos_token_id": int64(1), "tokenizer.ggml.eos_token_id": int64(2),
		s.family + ".attention.layer_norm_rms_epsilon": 1e-5, s.family + ".rope.freq_base": 5e5,
	}
	sizes := map[string]uint64{
		"embedding_length": s.dim, "feed_forward_length": s.hidden, "block_count": s.layers, "context_length": 131072,
		"attention.head_count": s.heads, "attention.head_count_kv": s.kvHeads,
		"attention.key_length": headDim, "attention.value_length": headDim,
	}
	if s.experts > 0 {
		sizes["expert_count"], sizes["expert_used_count"], sizes["expert_feed_forward_length"] = s.experts, 8, s.hidden
	}
	if s.family == "granite" {
		values["granite.embedding_scale"], values["granite.residual_scale"], values["granite.logit_scale"] = 12.0, 0.22, 16.0
	}
	if s.family == "gemma4" {
		s.addGemma4Metadata(values, sizes)
	}
	maps.Copy(sizes, s.hybridSizes())
	for name, n := range sizes {
		values[s.family+"."+name] = int64(n)
	}
	return values
}

// tensors lists the model's tensors with the types of Q4_K_M, and without data.
func (s shape) tensors() (all []gguf.Part) {
	prefix := ""
	add := func(name string, t gguf.Type, dims ...uint64) {
		if t != gguf.F32 && dims[0]%256 != 0 {
			t = gguf.Q8
		}
		all = append(all, gguf.Part{Name: prefix + name + ".weight", Type: t, Shape: dims})
	}
	feedForward := func(name string, t gguf.Type, in, out uint64) {
		if s.experts > 0 {
			add(name+"_exps", t, in, out, s.experts)
		} else {
			add(name, t, in, out)
		}
	}
	add("output_norm", gguf.F32, s.dim)
	if s.family == "gemma4" { // The embedding is also the head.
		add("token_embd", gguf.Q6K, s.dim, s.vocab)
	} else {
		add("token_embd", gguf.Q4K, s.dim, s.vocab)
		add("output", gguf.Q6K, s.dim, s.vocab)
	}
	for l := range s.layers {
		prefix = fmt.Sprint("blk.", l, ".")
		if s.family == "gemma4" {
			all = append(all, s.gemma4Layer(l)...)
			continue
		} else if s.hybridSizes() != nil {
			all = append(all, s.hybridLayer(l)...)
			continue
		}
		fine := [2]gguf.Type{gguf.Q6K, gguf.Q4K}[l%2]
		norms := [2]string{"attn_norm", "ffn_norm"}
		if s.family == "olmo2" {
			norms = [2]string{"post_attention_norm", "post_ffw_norm"}
			add("attn_q_norm", gguf.F32, s.heads*headDim)
			add("attn_k_norm", gguf.F32, s.kvHeads*headDim)
		}
		add(norms[0], gguf.F32, s.dim)
		add(norms[1], gguf.F32, s.dim)
		add("attn_q", gguf.Q4K, s.dim, s.heads*headDim)
		add("attn_k", gguf.Q4K, s.dim, s.kvHeads*headDim)
		add("attn_v", fine, s.dim, s.kvHeads*headDim)
		add("attn_output", gguf.Q4K, s.heads*headDim, s.dim)
		feedForward("ffn_gate", gguf.Q4K, s.dim, s.hidden)
		feedForward("ffn_up", gguf.Q4K, s.dim, s.hidden)
		feedForward("ffn_down", fine, s.hidden, s.dim)
		if s.experts > 0 {
			add("ffn_gate_inp", gguf.F32, s.dim, s.experts)
			add("attn_q_norm", gguf.F32, headDim)
			add("attn_k_norm", gguf.F32, headDim)
		}
	}
	return all
}

const gemma4ExpertWidth = 704

// gemma4Heads returns the size of a layer's heads and the number of its KV heads. Every sixth layer is global.
func (s shape) gemma4Heads(layer uint64) (size, kvHeads uint64) {
	if layer%6 == 5 {
		return 512, s.kvHeads / 4
	}
	return 256, s.kvHeads
}

func (s shape) addGemma4Metadata(values map[string]any, sizes map[string]uint64) {
	var kvHeads []int64
	for l := range s.layers {
		_, n := s.gemma4Heads(l)
		kvHeads = append(kvHeads, int64(n))
	}
	delete(sizes, "attention.head_count_kv")
	values["gemma4.attention.head_count_kv"], values["gemma4.final_logit_softcapping"] = kvHeads, 30.0
	sizes["attention.key_length"], sizes["attention.value_length"], sizes["attention.key_length_swa"] = 512, 512, 256
	sizes["attention.sliding_window"] = 1024
	if s.experts > 0 {
		sizes["expert_feed_forward_length"] = gemma4ExpertWidth
	}
}

// adder returns a function that adds tensors of a layer to a list, for names that are separated by spaces.
func adder(all *[]gguf.Part, layer uint64) func(names string, t gguf.Type, dims ...uint64) {
	return func(names string, t gguf.Type, dims ...uint64) {
		for name := range strings.FieldsSeq(names) {
			if !strings.Contains(name, ".") && name != "ssm_a" {
				name += ".weight"
			}
			*all = append(*all, gguf.Part{Name: fmt.Sprint("blk.", layer, ".", name), Type: t, Shape: dims})
		}
	}
}

func (s shape) gemma4Layer(layer uint64) (all []gguf.Part) {
	add := adder(&all, layer)
	head, kvHeads := s.gemma4Heads(layer)
	add("attn_norm post_attention_norm ffn_norm post_ffw_norm", gguf.F32, s.dim)
	fine := [2]gguf.Type{gguf.Q6K, gguf.Q4K}[layer%2] // Q4_K_M gives half of the layers more bits.
	add("attn_q_norm attn_k_norm", gguf.F32, head)
	add("attn_q", gguf.Q4K, s.dim, s.heads*head)
	add("attn_k", gguf.Q4K, s.dim, kvHeads*head)
	if kvHeads == s.kvHeads {
		add("attn_v", fine, s.dim, kvHeads*head)
	}
	add("attn_output", gguf.Q4K, s.heads*head, s.dim)
	add("ffn_gate ffn_up", gguf.Q4K, s.dim, s.hidden)
	add("layer_output_scale", gguf.F32, 1)
	if s.experts == 0 {
		add("ffn_down", fine, s.hidden, s.dim)
		return all
	}
	fine = [2]gguf.Type{gguf.Q8, gguf.Q50}[layer%2] // These rows are not whole blocks of a K-quant.
	add("ffn_down", fine, s.hidden, s.dim)
	add("pre_ffw_norm_2 post_ffw_norm_1 post_ffw_norm_2 ffn_gate_inp.scale", gguf.F32, s.dim)
	add("ffn_gate_inp", gguf.F32, s.dim, s.experts)
	add("ffn_gate_up_exps", gguf.Q4K, s.dim, 2*gemma4ExpertWidth, s.experts)
	add("ffn_down_exps", fine, gemma4ExpertWidth, s.dim, s.experts)
	add("ffn_down_exps.scale", gguf.F32, s.experts)
	return all
}

// hybridSizes returns the metadata of Qwen 3.5 and gpt-oss, and nil for other families.
func (s shape) hybridSizes() map[string]uint64 {
	switch s.family {
	case "gpt-oss":
		return map[string]uint64{
			"attention.key_length": 64, "attention.value_length": 64, "attention.sliding_window": 128, "expert_used_count": 4,
		}
	case "qwen35", "qwen35moe":
		return map[string]uint64{
			"attention.key_length": 256, "attention.value_length": 256, "rope.dimension_count": 64,
			"ssm.conv_kernel": 4, "ssm.state_size": 128, "ssm.group_count": 16, "ssm.time_step_rank": 32,
		}
	}
	return nil
}

func (s shape) hybridLayer(layer uint64) (all []gguf.Part) {
	add, head := adder(&all, layer), s.hybridSizes()["attention.key_length"]
	add("attn_norm post_attention_norm", gguf.F32, s.dim)
	if s.experts > 0 {
		add("ffn_gate_inp", gguf.F32, s.dim, s.experts)
	}
	typ, queries := gguf.Q4K, 2*s.heads*head
	switch s.family {
	case "gpt-oss":
		typ, queries = gguf.Q8, s.heads*head
		add("ffn_gate_exps ffn_up_exps ffn_down_exps", gguf.MXFP4, s.dim, s.hidden, s.experts)
		add("ffn_gate_exps.bias ffn_up_exps.bias ffn_down_exps.bias", gguf.F32, s.dim, s.experts)
		add("attn_sinks", gguf.F32, s.heads)
	case "qwen35moe":
		add("ffn_gate_exps ffn_up_exps", typ, s.dim, s.hidden, s.experts)
		add("ffn_down_exps", typ, s.hidden, s.dim, s.experts)
		add("ffn_gate_shexp ffn_up_shexp", typ, s.dim, s.hidden)
		add("ffn_down_shexp", typ, s.hidden, s.dim)
		add("ffn_gate_inp_shexp", gguf.F32, s.dim)
	default:
		add("ffn_gate ffn_up", typ, s.dim, s.hidden)
		add("ffn_down", typ, s.hidden, s.dim)
	}
	if s.family != "gpt-oss" && layer%4 != 3 {
		add("attn_qkv", typ, s.dim, 8192)
		add("attn_gate", typ, s.dim, 4096)
		add("ssm_alpha ssm_beta", typ, s.dim, 32)
		add("ssm_out", typ, 4096, s.dim)
		add("ssm_conv1d", gguf.F32, 4, 8192)
		add("ssm_a ssm_dt.bias", gguf.F32, 32)
		add("ssm_norm", gguf.F32, 128)
		return all
	} else if s.family != "gpt-oss" {
		add("attn_q_norm attn_k_norm", gguf.F32, head)
	}
	add("attn_q", typ, s.dim, queries)
	add("attn_k attn_v", typ, s.dim, s.kvHeads*head)
	add("attn_output", typ, s.heads*head, s.dim)
	return all
}

// file returns a GGUF file whose weights are all zero. Unless fullSize is set, its tensors overlap, so that it is quick
// to upload.
func (s shape) file(t testing.TB, fullSize bool) *blob {
	return s.fileWith(t, s.tensors(), fullSize)
}

func (s shape) fileWith(t testing.TB, parts []gguf.Part, fullSize bool) *blob {
	bytesPer256 := map[gguf.Type]uint64{
		gguf.F32: 1024, gguf.BF16: 512, gguf.Q4K: 144, gguf.Q6K: 210, gguf.Q8: 272, gguf.Q50: 176, gguf.MXFP4: 136,
	}
	var sizes []uint64
	for _, p := range parts {
		elements := uint64(1)
		for _, n := range p.Shape {
			elements *= n
		}
		sizes = append(sizes, elements*bytesPer256[p.Type]/256)
	}
	zeros := make([]byte, slices.Max(sizes))
	for i := range parts {
		parts[i].Data = zeros[:32]
		if fullSize {
			parts[i].Data = zeros[:sizes[i]]
		}
	}
	file := new(blob)
	if err := gguf.Write(file, s.metadata(), parts); err != nil {
		t.Fatal(err)
	}
	if !fullSize {
		file.size += int64(len(zeros))
	}
	return file
}

// A blob is a file in which only zeros follow the head.
type blob struct {
	head []byte
	size int64
}

func blobOf(data []byte) *blob { return &blob{data, int64(len(data))} }

// Write keeps only the data of its first call, which for a GGUF file is the header.
func (b *blob) Write(p []byte) (int, error) {
	if b.size == 0 {
		b.head = slices.Clone(p)
	}
	b.size += int64(len(p))
	return len(p), nil
}

func (b *blob) ReadAt(p []byte, off int64) (int, error) {
	clear(p[copy(p, b.head[min(off, int64(len(b.head))):]):])
	return len(p), nil
}
