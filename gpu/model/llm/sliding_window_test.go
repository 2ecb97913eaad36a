package llm_test

import (
	"bytes"
	"errors"
	"slices"
	"testing"

	"idlemesh/gpu/kernel"
	"idlemesh/gpu/model/gguf"
	"idlemesh/gpu/model/llm"
	"idlemesh/gpu/model/modeltest"
)

func fileOf(t *testing.T, m modeltest.Model) []byte {
	var file bytes.Buffer
	if err := m.Write(&file); err != nil {
		t.Fatal(err)
	}
	return file.Bytes()
}

// A Batch without a pool for its sliding layers keeps every token, so it is the reference.
func TestAModelThatKeepsOnlyItsWindowGivesTheSameBits(t *testing.T) {
	const context = 1800
	for _, spec := range []modeltest.Model{
		{Family: "gemma2", Layers: 2, Values: map[string]any{".attention.sliding_window": 600}},
		{Family: "gpt-oss", Layers: 2, Experts: 4, Values: map[string]any{".attention.sliding_window": 24}},
		{Family: "gemma4", Layers: 4, SharedKV: 2, Values: map[string]any{".attention.sliding_window": 24}},
	} {
		spec.Dim, spec.Hidden, spec.Vocab, spec.Type = 64, 64, 300, gguf.Q8
		spec.Heads, spec.KVHeads, spec.Head = 2, 1, 32
		file := fileOf(t, spec)
		m, errModel := llm.Open(modeltest.NewDevice(t, file), "model", opener(file), context)
		b, errBatch := llm.OpenBatch(modeltest.NewDevice(t, file), "model", opener(file),
			llm.BatchLimits{Texts: 1, Context: context, Cache: context})
		if err := errors.Join(errModel, errBatch); err != nil {
			t.Fatal(err)
		}
		m.Kernels = kernel.LatestVersion
		chunk := llm.Chunk{Last: true}
		for page := range llm.Pages(context) {
			chunk.Pages = append(chunk.Pages, int32(page))
		}
		// Each window moves in a decode step, by one row for a full pass, and by more than its size.
		for _, n := range []int{532, 1, 1, 1, 1, 1, 571, 1, 1, 1, 1, 1, 1, 600, 1, 1} {
			tokens := make([]int32, n)
			for i := range tokens {
				tokens[i] = int32(4 + (chunk.Position+i)*(chunk.Position+i)%293)
			}
			for chunk.Tokens = range slices.Chunk(tokens, b.Rows()) {
				b.Forward([]llm.Chunk{chunk}, true)
				chunk.Position += len(chunk.Tokens)
			}
			_, errNext := m.Next(tokens, llm.SamplingParams{})
			got, errLogits := m.Logits()
			want := b.LogitsOf(0)
			if err := errors.Join(errNext, errLogits, b.Err); err != nil || !slices.Equal(got, want) {
				t.Fatalf("%s: the logits after %d tokens differ: %v", spec.Family, chunk.Position, err)
			}
		}
		if m.SlidBy() == 0 {
			t.Errorf("%s: the window has never moved", spec.Family)
		}
	}
}

func TestOnlyLayersWithLargeHeadsKeepAnF32Cache(t *testing.T) {
	limits := llm.BatchLimits{Texts: 1, Context: 64, Cache: 64}
	open := func(family string, head int) (*llm.Batch, error) {
		spec := modeltest.Small(family, gguf.Q8)
		spec.Head = head
		file := fileOf(t, spec)
		return llm.BatchOptions{KV: llm.KVF16}.Open(modeltest.NewDevice(t, file), "model", opener(file), limits)
	}
	if _, err := open("llama", 512); !errors.Is(err, llm.ErrKVType) {
		t.Errorf("a model in which no layer can have f16: %v", err)
	}
	b, err := open("gemma4", 256) // The heads of its global layers are twice as large.
	if err != nil {
		t.Fatal(err)
	}
	b.Forward([]llm.Chunk{{Tokens: []int32{5, 6}, Pages: []int32{0}, Last: true}}, true)
	if got := b.KVTypes(); b.Err != nil || !slices.Equal(got, []kernel.DType{kernel.F16, kernel.F32}) {
		t.Errorf("the layers have the types %v: %v", got, b.Err)
	}
}
