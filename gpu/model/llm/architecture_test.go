package llm_test

import (
	"bytes"
	"errors"
	"io"
	"math"
	"testing"

	"idlemesh/gpu/device"
	"idlemesh/gpu/kernel"
	"idlemesh/gpu/model/gguf"
	"idlemesh/gpu/model/llm"
	"idlemesh/gpu/model/modeltest"
)

func bytesOf(t testing.TB, m modeltest.Model) []byte {
	var b bytes.Buffer
	if err := m.Write(&b); err != nil {
		t.Fatal(err)
	}
	return b.Bytes()
}

func narrow(family string, typ gguf.Type) modeltest.Model {
	return modeltest.Model{
		Family: family, Dim: 32, Hidden: 32, Layers: 2, Heads: 2, KVHeads: 1, Head: 16, Vocab: 260, Type: typ,
	}
}

// TestPrefillMatchesDecode checks that processing a prompt in batches gives the same logits as processing it token by
// token. The prompt length is chosen so that the last batch has a single token.
func TestPrefillMatchesDecode(t *testing.T) {
	b, prompt := bytesOf(t, narrow("gemma2", gguf.F32)), make([]int32, 1+512+1)
	for i := range prompt {
		prompt[i] = int32(i * i % 260)
	}
	var logits [2][]float32
	for i, step := range []int{1, len(prompt) - 1} {
		m, err := loadFile(t, b, len(prompt))
		for from, to := 0, 1; err == nil && from < len(prompt); from, to = to, to+step {
			_, err = m.Next(prompt[from:to], llm.SamplingParams{})
		}
		if err == nil {
			logits[i], err = m.Logits()
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	for i, want := range logits[0] {
		if got := logits[1][i]; !(math.Abs(float64(got-want)) < 1e-4) {
			t.Fatalf("logit %d is %v, want %v", i, got, want)
		}
	}
}

// checked loads a model on a device that validates commands but computes nothing.
func checked(t *testing.T, b []byte, steps int) (*llm.Model, error) {
	d, err := device.Open(device.Replay, 0)
	if err != nil {
		t.Fatal(err)
	}
	dev := modeltest.Device{Session: d.Session(0, kernel.Reference{}), Input: b}
	return llm.LoadInput(dev, "model", io.NewSectionReader(bytes.NewReader(b), 0, int64(len(b))), steps)
}

// TestLongCommandListsAreSplit exceeds both the command limit and the FLOP limit of one list.
func TestLongCommandListsAreSplit(t *testing.T) {
	deep := narrow("llama", gguf.Q4)
	deep.Layers, deep.Heads = 300, 32
	m, err := checked(t, bytesOf(t, deep), 0)
	for _, n := range []int{1, 1, 1000, 1} {
		if err == nil {
			_, err = m.Next(make([]int32, n), llm.SamplingParams{})
		}
	}
	if err != nil {
		t.Error(err)
	}
}

// TestConfigOfRejectsUntrainableModels checks that ConfigOf rejects models with features that Config cannot express,
// because such models would train incorrectly.
func TestConfigOfRejectsUntrainableModels(t *testing.T) {
	scaled := narrow("llama", gguf.Q4)
	scaled.Values = map[string]any{".rope.scaling.factor": 2.0}
	mixture := narrow("llama", gguf.Q4)
	mixture.Experts = 2
	for _, m := range []modeltest.Model{scaled, mixture, narrow("gemma3", gguf.Q4), narrow("phi3", gguf.Q4)} {
		b := bytesOf(t, m)
		f, err := gguf.Read(bytes.NewReader(b), int64(len(b)))
		if err != nil {
			t.Fatal(err)
		}
		if _, err := llm.ConfigOf(f); !errors.Is(err, llm.ErrFormat) {
			t.Errorf("%s: %v, want ErrFormat", m.Family, err)
		}
	}
}

// FuzzFamilies corrupts valid files, which must then run or be rejected without a panic.
func FuzzFamilies(f *testing.F) {
	var files [][]byte
	for i, family := range []string{
		"llama", "gemma2", "gemma3", "phi3", "qwen2", "qwen3moe", "olmo2", "gemma4", "qwen35moe", "gpt-oss",
	} {
		m := narrow(family, gguf.Q50)
		if family == "qwen3moe" || family == "qwen35moe" || family == "gpt-oss" {
			m.Experts, m.Head = 3, 32
		} else if family == "gemma4" {
			m.Layers, m.SharedKV, m.Experts = 4, 2, 2
		}
		files = append(files, bytesOf(f, m))
		f.Add(uint8(i), uint16(100*i), []byte{1})
	}
	f.Fuzz(func(t *testing.T, file uint8, at uint16, patch []byte) {
		b := bytes.Clone(files[int(file)%len(files)])
		copy(b[int(at)%len(b):], patch)
		if m, err := checked(t, b, 8); err == nil {
			_, _ = m.Next(m.Tokenizer.Encode("a b"), llm.SamplingParams{})
		}
	})
}
