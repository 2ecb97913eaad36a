package huggingface_test

import (
	"bytes"
	"encoding/binary"
	"errors"
	"reflect"
	"slices"
	"strings"
	"testing"

	"idlemesh/gpu/kernel"
	"idlemesh/gpu/model/gguf"
	"idlemesh/gpu/model/huggingface"
	"idlemesh/gpu/model/llm"
	"idlemesh/gpu/model/modeltest"
	"idlemesh/gpu/model/tokenizer"
)

func read(inputs map[string]string) (*gguf.File, error) {
	return huggingface.Read(strings.NewReader(inputs["model"]), int64(len(inputs["model"])), []byte(inputs["config"]),
		[]byte(inputs["tokenizer"]))
}

// TestReadMatchesGGUF checks that both formats give the same configuration, tokens and weights.
func TestReadMatchesGGUF(t *testing.T) {
	for name, typ := range map[string]gguf.Type{"F32": gguf.F32, "F16": gguf.F16, "BF16": gguf.BF16} {
		t.Run(name, func(t *testing.T) {
			file, inputs := modeltest.Both(t, typ)
			want, err := gguf.Read(bytes.NewReader(file), int64(len(file)))
			if err != nil {
				t.Fatal(err)
			}
			got, err := read(inputs)
			if err != nil {
				t.Fatal(err)
			}
			a, err := llm.ConfigOf(got)
			if b, wrong := llm.ConfigOf(want); err != nil || wrong != nil || a != b {
				t.Errorf("config %+v, %v\n  want %+v, %v", a, err, b, wrong)
			}
			x, err := tokenizer.FromGGUF(got, a.Vocab)
			y, wrong := tokenizer.FromGGUF(want, a.Vocab)
			if err != nil || wrong != nil {
				t.Fatal(err, wrong)
			}
			for _, text := range []string{"", "ab", "a b abc", "bc</s>ab\nü", "<s>cab  a"} {
				if !slices.Equal(x.Encode(text), y.Encode(text)) {
					t.Errorf("%q is %v, want %v", text, x.Encode(text), y.Encode(text))
				}
			}
			if x.Begin != 1 || x.End != 2 {
				t.Errorf("texts begin with %d and end with %d", x.Begin, x.End)
			}
			if len(got.Tensors) != len(want.Tensors) {
				t.Errorf("%d tensors, want %d", len(got.Tensors), len(want.Tensors))
			}
			for name, tensor := range want.Tensors {
				a, err := got.Floats(got.Tensors[name])
				b, wrong := want.Floats(tensor)
				if err != nil || wrong != nil || !slices.Equal(a, b) ||
					!slices.Equal(got.Tensors[name].Shape, tensor.Shape) {
					t.Errorf("%s differs: %v, %v", name, err, wrong)
				}
			}
		})
	}
}

func TestRejectsInvalidFiles(t *testing.T) {
	for name, tc := range map[string]struct{ of, old, new, want string }{
		"another family": {"config", `"llama"`, `"mamba"`, `"mamba", want one of`},
		"scaled positions": {
			"config", `"rope_scaling":null`, `"rope_scaling":{"rope_type":"llama3"}`, `RoPE scaling "llama3"`,
		},
		"no heads": {"config", `"num_attention_heads":2`, `"num_attention_heads":0`, "0 heads"},
		"other heads": {
			"config", `"num_attention_heads":2`, `"num_attention_heads":3`, "heads that config.json declares",
		},
		"fewer tokens":        {"config", `"vocab_size":267`, `"vocab_size":200`, "vocabulary of 200"},
		"another vocabulary":  {"tokenizer", `"byte_fallback":true`, `"byte_fallback":false`, "SentencePiece"},
		"a merge to nothing":  {"tokenizer", `["b","c"]`, `["c","c"]`, "merge 4"},
		"numbers of 8 bits":   {"model", `"F32"`, `"I32"`, `"I32", want F32`},
		"another tensor":      {"model", `mlp.up_proj`, `mlp.up_gate`, "mlp.up_gate"},
		"a shape of its own":  {"model", `"shape":[24,16]`, `"shape":[25,16]`, "shape"},
		"a side below 0":      {"model", `"shape":[24,16]`, `"shape":[-4,16]`, "number -4"},
		"no header":           {"model", `{"__metadata__"`, `["__metadata__"`, "header"},
		"something else":      {"model", "\x00\x00\x00\x00", "\x00\x00\x00\x01", "not a safetensors file"},
		"where another lies":  {"model", `[0,`, `[1,`, "shape"},
		"a config of nothing": {"config", "{", "", "config"},
	} {
		t.Run(name, func(t *testing.T) {
			_, inputs := modeltest.Both(t, gguf.F32)
			changed := strings.Replace(inputs[tc.of], tc.old, tc.new, 1)
			if changed == inputs[tc.of] {
				t.Fatalf("there is no %q", tc.old)
			}
			inputs[tc.of] = changed
			if _, err := read(inputs); !errors.Is(err, gguf.ErrFormat) || !strings.Contains(err.Error(), tc.want) {
				t.Errorf("Read = %v, want %s", err, tc.want)
			}
		})
	}
}

// TestOlderAndNewerFieldFormats covers the alternative forms of fields in config.json and tokenizer.json.
func TestOlderAndNewerFieldFormats(t *testing.T) {
	_, inputs := modeltest.Both(t, gguf.F32)
	want, err := read(inputs)
	if err != nil {
		t.Fatal(err)
	}
	inputs["config"] = strings.NewReplacer(`"rope_theta":10000`,
		`"rope_parameters":{"rope_theta":10000,"rope_type":"default"}`, `"eos_token_id":2`,
		`"eos_token_id":[2]`).Replace(inputs["config"])
	inputs["tokenizer"] = strings.NewReplacer(`["a","b"]`, `"a b"`).Replace(inputs["tokenizer"])
	if got, err := read(inputs); err != nil || !reflect.DeepEqual(got.Values, want.Values) {
		t.Errorf("%v, %v\nwant %v", got, err, want.Values)
	}
}

// FuzzRead parses untrusted files and streams their tensors.
func FuzzRead(f *testing.F) {
	_, inputs := modeltest.Both(f, gguf.F16)
	header := 8 + binary.LittleEndian.Uint64([]byte(inputs["model"]))
	f.Add([]byte(inputs["model"][:header]), []byte(inputs["config"]), []byte(inputs["tokenizer"]))
	data := inputs["model"][header:]
	f.Fuzz(func(t *testing.T, header, config, tokenizerJSON []byte) {
		model := slices.Concat(header, []byte(data))
		file, err := huggingface.Read(bytes.NewReader(model), int64(len(model)), config, tokenizerJSON)
		if err != nil {
			return
		}
		if c, err := llm.ConfigOf(file); err == nil {
			if tok, err := tokenizer.FromGGUF(file, c.Vocab); err == nil {
				tok.Encode("a <s>ü")
			}
		}
		for name, x := range file.Tensors {
			if err := file.Stream(x, kernel.F32, func(uint64, []byte) error { return nil }); err != nil {
				t.Errorf("%s: %v", name, err)
			}
		}
	})
}
