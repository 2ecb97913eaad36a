package huggingface_test

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math"
	"slices"
	"strings"
	"testing"

	"idlemesh/gpu/model/gguf"
	"idlemesh/gpu/model/llm"
	"idlemesh/gpu/model/modeltest"
)

var families = modeltest.Repositories()

func section(b []byte) *io.SectionReader {
	return io.NewSectionReader(bytes.NewReader(b), 0, int64(len(b)))
}

// convert returns a repository as a GGUF file.
func load(t *testing.T, files map[string][]byte) *llm.Model {
	t.Helper()
	b, err := modeltest.TryConvert(files)
	if err != nil {
		t.Fatal(err)
	}
	m, err := llm.LoadInput(modeltest.NewDevice(t, b), "model", section(b), 0)
	if err != nil {
		t.Fatal(err)
	}
	return m
}

func TestConvertedModelsMatchTransformers(t *testing.T) {
	for _, family := range families {
		t.Run(family, func(t *testing.T) {
			files := modeltest.Repository(t, family)
			m, want := load(t, files), modeltest.Expected(t, files)
			ids := m.Tokenizer.Encode(want.Text)
			if m.Tokenizer.Begin >= 0 {
				ids = slices.Insert(ids, 0, m.Tokenizer.Begin)
			}
			if !slices.Equal(ids, want.IDs) || m.Tokenizer.End != 1 || m.Tokenizer.Template == "" {
				t.Fatalf("tokens %v, want %v; EOS %d, template %q",
					ids, want.IDs, m.Tokenizer.End, m.Tokenizer.Template)
			}
			_, err := m.Next(ids, llm.SamplingParams{})
			got, unread := m.Logits()
			if d := modeltest.MaxDifference(got, want.Logits); err != nil || unread != nil || !(d < 1e-4) {
				t.Errorf("the logits differ by %v: %v, %v", d, err, unread)
			}
		})
	}
}

func TestTokenizerSettings(t *testing.T) {
	files := modeltest.Repository(t, "qwen2")
	delete(files, "chat_template.jinja")
	files["generation_config.json"] = []byte(`{"eos_token_id": [1, 5]}`)
	files["tokenizer_config.json"] = []byte(`{"eos_token": {"content": "a"}, "bos_token": null, "add_bos_token": true,
		"chat_template": [{"name": "tool_use", "template": "x"}, {"name": "default", "template": "y"}]}`)
	tok := load(t, files).Tokenizer
	if tok.Begin != 0 || tok.End != 4 || !tok.Ends(1) || !tok.Ends(5) || tok.Template != "y" {
		t.Errorf("BOS %d, EOS %d, template %q", tok.Begin, tok.End, tok.Template)
	}
}

func TestUnifiedGemma4IsConvertedWithItsSuppressedTokens(t *testing.T) {
	files := modeltest.Repository(t, "gemma4_text")
	want := modeltest.Expected(t, files)
	text := strings.Replace(string(files["config.json"]), "gemma4_text", "gemma4_unified_text", 1)
	files["config.json"] = []byte(`{"model_type": "gemma4_unified", "vision_config": {}, "text_config": ` + text + "}")
	files["generation_config.json"] = []byte(`{"suppress_tokens": [7]}`)
	m := load(t, files)
	_, err := m.Next(want.IDs, llm.SamplingParams{})
	got, unread := m.Logits()
	if err != nil || unread != nil || !math.IsInf(float64(got[7]), -1) {
		t.Fatalf("token 7 is not suppressed: %v, %v", err, unread)
	}
	got[7] = want.Logits[7]
	if d := modeltest.MaxDifference(got, want.Logits); !(d < 1e-4) {
		t.Errorf("the logits differ by %v", d)
	}
}

func TestRefusesUnsupportedRepositories(t *testing.T) {
	const index, shard = "model.safetensors.index.json", "model-00001-of-00002.safetensors"
	for _, tc := range []struct{ family, file, old, new, want string }{
		{"llama", "config.json", `"llama"`, `"bert", "rope_scaling": 1`, `model_type is "bert"`},
		{"llama", "config.json", `ForCausalLM`, `ForSequenceClassification`, "LlamaForSequenceClassification"},
		{"llama", "config.json", `{`, `{"quantization_config": {"quant_method": "awq"},`, `"awq"`},
		{"llama", "config.json", `"silu"`, `"relu"`, `"relu"`},
		{"llama", "config.json", `"llama3"`, `"dynamic"`, `"dynamic"`},
		{"llama", "config.json", `{`, "{" + strings.Repeat(" ", 4<<20), "4 MiB"},
		{"llama", "config.json", `"vocab_size": 40`, `"vocab_size": 4000000000`, "out of range"},
		{"llama", "tokenizer.json", `{1,3}`, `{1,4}`, "no name for the pre-tokenizer"},
		{"gemma2", "config.json", `"sliding_attention"`, `"chunked_attention"`, "layer_types"},
		{"llama", "config.json", `"tie_word_embeddings": true`, `"tie_word_embeddings": false`, "tie_word_embeddings"},
		{"qwen3_moe", "config.json", `"norm_topk_prob": true`, `"norm_topk_prob": false`, "norm_topk_prob"},
		{"qwen3_moe", "config.json", `"num_experts": 4`, `"num_experts": 5`, "have 4 experts"},
		{"mixtral", shard, `experts.1.w1`, `experts.7.w1`, "expert 1 is missing"},
		{"mixtral", shard, `layers.0.input`, `layers.1.input`, "duplicate"},
		{"mixtral", index, shard, "../" + shard, "same directory"},
		{"mixtral", index, shard, index, "not a safetensors file"},
	} {
		files := modeltest.Repository(t, tc.family)
		if !bytes.Contains(files[tc.file], []byte(tc.old)) {
			t.Fatalf("%s of %s has no %q", tc.file, tc.family, tc.old)
		}
		files[tc.file] = bytes.Replace(files[tc.file], []byte(tc.old), []byte(tc.new), 1)
		if _, err := modeltest.TryConvert(files); !errors.Is(err, gguf.ErrFormat) || !strings.Contains(err.Error(), tc.want) {
			t.Errorf("%s: %.200v, want %q", tc.old, err, tc.want)
		}
	}
}

func TestRefusesTruncatedAndOversizedShards(t *testing.T) {
	files := modeltest.Repository(t, "llama")
	whole := files["model.safetensors"]
	sharing := func(n int, shape string) []byte {
		var entries []string
		for i := range n {
			entries = append(entries, fmt.Sprintf(
				`"model.layers.%d.mlp.up_proj.weight":{"dtype":"F32","shape":[%s],"data_offsets":[0,4]}`, i, shape))
		}
		header := "{" + strings.Join(entries, ",") + "}"
		return append(binary.LittleEndian.AppendUint64(nil, uint64(len(header))), header+"data"...)
	}
	for want, shard := range map[string][]byte{
		"too few for a header":   whole[:5],
		"invalid header":         whole[:100],
		"may be truncated":       whole[:len(whole)-1],
		"overlaps":               sharing(2, "1"),
		"limit of 65536 tensors": sharing(1<<16+1, "1"),
		"in 1024 bytes":          sharing(1, strings.Repeat("1,", 600)+"1"),
	} {
		files["model.safetensors"] = shard
		if _, err := modeltest.TryConvert(files); !errors.Is(err, gguf.ErrFormat) || !strings.Contains(err.Error(), want) {
			t.Errorf("%.200v, want %q", err, want)
		}
	}
}

// FuzzRepository replaces one file of a valid repository, which must then be rejected or convert to valid GGUF.
func FuzzRepository(f *testing.F) {
	names := []string{
		"config.json", "tokenizer_config.json", "generation_config.json", "model.safetensors.index.json",
		"tokenizer.json",
	}
	for i, family := range families {
		files := modeltest.Repository(f, family)
		f.Add(uint8(i), uint8(0), files[names[0]])
		f.Add(uint8(i), uint8(i), files[names[i%len(names)]])
	}
	f.Fuzz(func(t *testing.T, family, name uint8, content []byte) {
		files := modeltest.Repository(t, families[int(family)%len(families)])
		files[names[int(name)%len(names)]] = content
		b, err := modeltest.TryConvert(files)
		if err != nil {
			return
		}
		file, err := gguf.Read(bytes.NewReader(b), int64(len(b)))
		if err == nil {
			_ = llm.Supported(file) // The model may be unsupported, but checking that must not panic.
		} else if !strings.Contains(err.Error(), "limit") {
			t.Error(err)
		}
	})
}
