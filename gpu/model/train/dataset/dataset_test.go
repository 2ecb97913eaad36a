package dataset_test

import (
	"bytes"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"idlemesh/gpu/model/gguf"
	"idlemesh/gpu/model/llm"
	"idlemesh/gpu/model/lora"
	"idlemesh/gpu/model/modeltest"
	"idlemesh/gpu/model/tokenizer"
	"idlemesh/gpu/model/train/dataset"
	"idlemesh/gpu/model/train/transformer"
	"idlemesh/gpu/model/train/weights"
)

func TestRead(t *testing.T) {
	for name, tc := range map[string]struct{ file, want string }{
		"two":           {`{"prompt": "a", "completion": "b"}` + "\n\n" + `{"completion": "c", "other": 1}`, ""},
		"nothing":       {"\n", "whole file"},
		"no JSON":       {"a\n", "line 1"},
		"nothing to do": {`{"completion": "c"}` + "\n" + `{"prompt": "a"}`, "line 2"},
		"a long line":   {`{"completion": "` + strings.Repeat("c", 1<<20) + `"}`, "line 1 has 1048576 bytes or more"},
	} {
		t.Run(name, func(t *testing.T) {
			all, err := dataset.Read(strings.NewReader(tc.file))
			if tc.want == "" && (err != nil ||
				!slices.EqualFunc(all, [][2]string{{"a", "b"}, {"", "c"}}, func(e dataset.Example, want [2]string) bool {
					return e.Prompt == want[0] && e.Completion == want[1]
				})) {
				t.Errorf("Read = %v, %v", all, err)
			}
			if tc.want != "" && (err == nil || !strings.Contains(err.Error(), tc.want)) {
				t.Errorf("Read = %v, want %q", err, tc.want)
			}
		})
	}
}

func FuzzRead(f *testing.F) {
	f.Add([]byte(`{"prompt": "a", "completion": "b"}`))
	f.Add([]byte(`{"messages": [{"role": "user", "content": [{"text": "a"}]},` +
		`{"role": "assistant", "tool_calls": []}]}`))
	f.Fuzz(func(t *testing.T, b []byte) {
		all, err := dataset.Read(bytes.NewReader(b))
		if (err == nil) != (len(all) > 0) {
			t.Errorf("%d lessons, %v", len(all), err)
		}
	})
}

func TestBatch(t *testing.T) {
	all := make([]transformer.Sequence, 7)
	for i := range all {
		all[i].Tokens = []int32{int32(i)}
	}
	count := map[int32]int{}
	for step := range 30 { // Each of the ten epochs omits one of the seven sequences.
		for _, s := range dataset.Batch(all, 2, step, 1) {
			count[s.Tokens[0]]++
		}
	}
	for i := range int32(7) {
		if count[i] < 6 || count[i] > 10 {
			t.Errorf("sequence %d came %d times in 10 rounds", i, count[i])
		}
	}
	if n := len(dataset.Batch(all, 20, 5, 1)); n != 7 {
		t.Errorf("a batch of %d from 7", n)
	}
}

// TestFineTuning trains an adapter on answers that the base model does not know, and checks that they are generated
// with F32 and Q8_0 base weights.
func TestFineTuning(t *testing.T) {
	data := os.Getenv("IDLEMESH_TESTDATA")
	if data == "" {
		t.Skip("unavailable: stories260K, because IDLEMESH_TESTDATA is not set")
	}
	teach := []dataset.Example{{Prompt: "The owl's name was", Completion: " Bob."},
		{Prompt: "The dog's name was", Completion: " Lily."},
		{Prompt: "The cat's name was", Completion: " Tim."}}
	dir := filepath.Join(data, "models")
	numbers, blocks := modeltest.Stories(t, dir, gguf.F32), modeltest.Stories(t, dir, gguf.Q8)
	f, err := gguf.Read(bytes.NewReader(numbers), int64(len(numbers)))
	if err != nil {
		t.Fatal(err)
	}
	tok, err := tokenizer.FromGGUF(f, 512)
	if err != nil {
		t.Fatal(err)
	}
	var all []transformer.Sequence
	for _, l := range teach {
		all = append(all, l.Sequence(tok, 32))
	}
	n, err := transformer.Adapt(transformer.Base{Device: modeltest.NewDevice(t, numbers), File: f},
		32, 3, transformer.LoRAConfig{Rank: 4, Alpha: 8, Seed: 1})
	if err != nil {
		t.Fatal(err)
	}
	var losses []float64
	for step := range 60 {
		loss, err := n.Learn(dataset.Batch(all, 3, step, 1), weights.AdamW{Rate: 0.01, Clip: 1})
		if err != nil {
			t.Fatal(err)
		}
		losses = append(losses, loss)
	}
	if losses[0] < 1 || losses[59] > 0.05 {
		t.Errorf("the loss went from %.3f to %.3f", losses[0], losses[59])
	}
	learnt, err := n.Adapter()
	if err != nil {
		t.Fatal(err)
	}
	var file bytes.Buffer
	if err := learnt.Write(&file); err != nil {
		t.Fatal(err)
	}
	a, err := lora.Read(&file)
	if err != nil {
		t.Fatal(err)
	}
	for _, l := range teach {
		for name, model := range map[string][]byte{"F32": numbers, "Q8_0": blocks} {
			if got := complete(t, model, a, l.Prompt); got != l.Prompt+l.Completion {
				t.Errorf("%s says %q, want %q", name, got, l.Prompt+l.Completion)
			}
		}
		if complete(t, numbers, nil, l.Prompt) == l.Prompt+l.Completion {
			t.Errorf("the base model already completes %q", l.Prompt)
		}
	}
}

func complete(t *testing.T, model []byte, a *lora.Adapter, prompt string) string {
	t.Helper()
	m, err := llm.LoadInput(modeltest.NewDevice(t, model), "model",
		io.NewSectionReader(bytes.NewReader(model), 0, int64(len(model))), 40)
	if err == nil && a != nil {
		err = m.Adapt(a)
	}
	if err != nil {
		t.Fatal(err)
	}
	var got strings.Builder
	if _, err := llm.Generate(m, m.Tokenizer, prompt, 40, llm.SamplingParams{}, func(piece string, _ int) error {
		got.WriteString(piece)
		return nil
	}); err != nil {
		t.Fatal(err)
	}
	return got.String()
}

// TestSequence checks that the loss covers only the completion and the EOS token. The completion starts at the first
// token that differs from the tokenization of the prompt alone.
func TestSequence(t *testing.T) {
	var b bytes.Buffer
	merges := []string{"a b"}
	pieces := append(tokenizer.Bytes(), "ab", "<end>")
	if err := gguf.Write(&b,
		map[string]any{"tokenizer.ggml.model": "gpt2", "tokenizer.ggml.pre": "qwen2", "tokenizer.ggml.tokens": pieces,
			"tokenizer.ggml.merges": merges, "tokenizer.ggml.eos_token_id": int64(257)}, nil); err != nil {
		t.Fatal(err)
	}
	f, err := gguf.Read(bytes.NewReader(b.Bytes()), int64(b.Len()))
	if err != nil {
		t.Fatal(err)
	}
	tok, err := tokenizer.FromGGUF(f, len(pieces))
	if err != nil {
		t.Fatal(err)
	}
	for _, tc := range []struct {
		l            dataset.Example
		length       int
		tokens, next []int32
	}{
		{dataset.Example{Prompt: "xy", Completion: "z"}, 9, []int32{'x', 'y', 'z'}, []int32{-1, 'z', 257}},
		{dataset.Example{Prompt: "xa", Completion: "bc"}, 9, []int32{'x', 256, 'c'}, []int32{256, 'c', 257}},
		{dataset.Example{Prompt: "xy", Completion: "z"}, 2, []int32{'x', 'y'}, []int32{-1, 'z'}},
		{dataset.Example{Completion: "xy"}, 9, []int32{'x', 'y'}, []int32{'y', 257}},
	} {
		if s := tc.l.Sequence(tok, tc.length); !slices.Equal(s.Tokens, tc.tokens) || !slices.Equal(s.Next, tc.next) {
			t.Errorf("%+v is %v, want %v and %v", tc.l, s, tc.tokens, tc.next)
		}
	}
}
