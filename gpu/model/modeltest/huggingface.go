package modeltest

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"regexp"
	"slices"
	"strings"
	"testing"

	"idlemesh/gpu/model/gguf"
)

// Both builds one small random model and returns it in two formats: as a GGUF file, and as Hugging Face files under
// the input names "model", "config" and "tokenizer".
func Both(t testing.TB, typ gguf.Type) (file []byte, inputs map[string]string) {
	t.Helper()
	const dim, hidden, heads, kv, layers = 16, 24, 2, 1, 2
	pieces := []string{"<unk>", "<s>", "</s>"}
	for b := range 256 {
		pieces = append(pieces, fmt.Sprintf("<0x%02X>", b))
	}
	merges := [][2]string{{"▁", "a"}, {"a", "b"}, {"▁a", "b"}, {"▁", "ab"}, {"b", "c"}}
	pieces = append(pieces, "▁", "a", "b", "c", "▁a", "ab", "▁ab", "bc")
	scores, kinds, ids := make([]float64, len(pieces)), make([]int64, len(pieces)), map[string]int{}
	for i, p := range pieces {
		kinds[i], ids[p] = 1, i
	}
	for i, p := range []string{"▁a", "ab", "▁ab", "bc"} {
		scores[ids[p]] = float64(10 - i)
	}
	kinds[0], kinds[1], kinds[2] = 2, 3, 3

	r := rand.New(rand.NewPCG(1, 2))
	var parts []gguf.Part
	take := func(name string, shape ...uint64) {
		v := make([]float32, shape[0]*append(shape, 1)[1])
		for i := range v {
			v[i] = float32(r.NormFloat64() / 4)
		}
		parts = append(parts, gguf.Part{Name: name + ".weight", Type: typ, Shape: shape, Data: Pack(typ, v)})
	}
	take("token_embd", dim, uint64(len(pieces)))
	take("output_norm", dim)
	take("output", dim, uint64(len(pieces)))
	for l := range layers {
		at := fmt.Sprintf("blk.%d.", l)
		take(at+"attn_norm", dim)
		take(at+"attn_q", dim, dim)
		take(at+"attn_k", dim, dim/heads*kv)
		take(at+"attn_v", dim, dim/heads*kv)
		take(at+"attn_output", dim, dim)
		take(at+"ffn_norm", dim)
		take(at+"ffn_gate", dim, hidden)
		take(at+"ffn_up", dim, hidden)
		take(at+"ffn_down", hidden, dim)
	}
	var b bytes.Buffer
	if err := gguf.Write(&b, map[string]any{"general.architecture": "llama", "llama.embedding_length": int64(dim),
		"llama.feed_forward_length": int64(hidden),
		"llama.block_count":         int64(layers), "llama.attention.head_count": int64(heads),
		"llama.attention.head_count_kv": int64(kv), "llama.context_length": int64(64),
		"llama.attention.layer_norm_rms_epsilon": 1e-5, "tokenizer.ggml.model": "llama",
		"tokenizer.ggml.tokens": pieces, "tokenizer.ggml.scores": scores,
		"tokenizer.ggml.token_type": kinds, "tokenizer.ggml.unknown_token_id": int64(0),
		"tokenizer.ggml.bos_token_id": int64(1), "tokenizer.ggml.eos_token_id": int64(2)}, parts); err != nil {
		t.Fatal(err)
	}
	added := []map[string]any{
		{"id": 0, "content": "<unk>", "special": true}, {"id": 1, "content": "<s>", "special": true},
		{"id": 2, "content": "</s>", "special": true},
	}
	return b.Bytes(), map[string]string{
		"model": safetensors(parts, dim/heads),
		"config": toJSON(map[string]any{"model_type": "llama", "hidden_size": dim, "intermediate_size": hidden,
			"num_hidden_layers": layers, "num_attention_heads": heads,
			"num_key_value_heads": kv, "vocab_size": len(pieces), "max_position_embeddings": 64, "rms_norm_eps": 1e-5,
			"rope_theta": 10000.0, "rope_scaling": nil,
			"tie_word_embeddings": false, "bos_token_id": 1, "eos_token_id": 2}),
		"tokenizer": toJSON(map[string]any{"added_tokens": added,
			"normalizer": map[string]any{"type": "Sequence", "normalizers": []any{
				map[string]any{"type": "Prepend", "prepend": "▁"},
				map[string]any{"type": "Replace", "pattern": map[string]any{"String": " "}, "content": "▁"}}},
			"pre_tokenizer": nil, "model": map[string]any{
				"type": "BPE", "byte_fallback": true, "unk_token": "<unk>", "vocab": ids, "merges": merges,
			}}),
	}
}

func toJSON(v any) string {
	b, err := json.Marshal(v)
	if err != nil {
		panic(err)
	}
	return string(b)
}

// safetensors encodes GGUF tensors under their Hugging Face names. It reorders each query and key head for Hugging
// Face's RoPE: even rows first, then odd rows.
func safetensors(parts []gguf.Part, head int) string {
	names := strings.NewReplacer("token_embd", "model.embed_tokens", "output_norm", "model.norm", "attn_norm",
		"input_layernorm", "ffn_norm", "post_attention_layernorm",
		"attn_output", "self_attn.o_proj", "output", "lm_head", "attn_", "self_attn.", "ffn_", "mlp.",
		"blk.", "model.layers.")
	ending := regexp.MustCompile(`(self_attn\.[qkv]|mlp\.[a-z]+)\.weight$`)
	header, data := map[string]any{"__metadata__": map[string]string{"format": "pt"}}, []byte(nil)
	for _, p := range parts {
		stored := p.Data
		if strings.Contains(p.Name, "attn_q") || strings.Contains(p.Name, "attn_k") {
			stored = nil
			rows := slices.Collect(slices.Chunk(p.Data, len(p.Data)/int(p.Shape[1])))
			for ; len(rows) > 0; rows = rows[head:] {
				for first := range 2 {
					for i := first; i < head; i += 2 {
						stored = append(stored, rows[i]...)
					}
				}
			}
		}
		shape := slices.Clone(p.Shape)
		slices.Reverse(shape)
		header[ending.ReplaceAllString(names.Replace(p.Name), "${1}_proj.weight")] = map[string]any{
			"dtype": map[gguf.Type]string{gguf.F32: "F32", gguf.F16: "F16", gguf.BF16: "BF16"}[p.Type], "shape": shape,
			"data_offsets": []int{len(data), len(data) + len(stored)}}
		data = append(data, stored...)
	}
	h := toJSON(header)
	return string(binary.LittleEndian.AppendUint64(nil, uint64(len(h)))) + h + string(data)
}
