package llm_test

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"idlemesh/gpu/device"
	"idlemesh/gpu/device/cpu"
	"idlemesh/gpu/kernel"
	"idlemesh/gpu/model/llm"
	"idlemesh/gpu/model/modeltest"
	"idlemesh/gpu/model/tokenizer"
)

var _ kernel.Device = (*device.Session)(nil)

func session(t testing.TB) *device.Session {
	s := device.New(cpu.New(0), 0).Session(0, kernel.Reference{FLOPS: 1e12, Bandwidth: 1e12})
	t.Cleanup(func() { s.Close() })
	return s
}

func models(t testing.TB) string {
	dir := os.Getenv("IDLEMESH_TESTDATA")
	if dir == "" {
		t.Skip("unavailable: stories260K, because IDLEMESH_TESTDATA is not set")
	}
	return filepath.Join(dir, "models")
}

func load(t testing.TB, dir string, steps int) (*llm.Model, *tokenizer.Tokenizer) {
	t.Helper()
	b, err := os.ReadFile(filepath.Join(dir, "stories260K.bin"))
	if err != nil {
		t.Fatal(err)
	}
	m, err := llm.Load(session(t), bytes.NewReader(b), int64(len(b)), steps)
	if err != nil {
		t.Fatal(err)
	}
	f, err := os.Open(filepath.Join(dir, "tok512.bin"))
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	tok, err := tokenizer.Read(f, m.Vocab)
	if err != nil {
		t.Fatal(err)
	}
	return m, tok
}

// TestGreedy compares greedy decoding with the output of llama2.c.
func TestGreedy(t *testing.T) {
	dir := models(t)
	for n := range 2 {
		t.Run(fmt.Sprint(n), func(t *testing.T) {
			prompt, err := os.ReadFile(filepath.Join(dir, fmt.Sprintf("greedy-%d.prompt", n)))
			if err != nil {
				t.Fatal(err)
			}
			want, err := os.ReadFile(filepath.Join(dir, fmt.Sprintf("greedy-%d.txt", n)))
			if err != nil {
				t.Fatal(err)
			}
			m, tok := load(t, dir, 200)
			var got strings.Builder
			wrote, err := llm.Generate(m, tok, strings.TrimSuffix(string(prompt), "\n"), 200, llm.SamplingParams{},
				func(piece string, _ int) error {
					got.WriteString(piece)
					return nil
				})
			got.WriteByte('\n')
			if err != nil || got.String() != string(want) {
				t.Errorf("wrote %d tokens, %v:\n%s\nwant:\n%s", wrote, err, got.String(), want)
			}
		})
	}
}

func TestSeedsRepeatAndDiffer(t *testing.T) {
	file := randomGGUF(t, "llama", nil)
	write := func(seed uint64) string {
		m, err := loadFile(t, file, 40)
		if err != nil {
			t.Fatal(err)
		}
		var got strings.Builder
		llm.Generate(m, m.Tokenizer, "Once", 40, llm.SamplingParams{Temperature: 1, TopP: 0.9, Seed: seed},
			func(piece string, _ int) error {
				got.WriteString(piece)
				return nil
			})
		return got.String()
	}
	if a, b, c := write(1), write(1), write(2); a != b || a == c {
		t.Errorf("seeds 1, 1, 2 wrote\n%q\n%q\n%q", a, b, c)
	}
}

// tiny returns a minimal llama2.c checkpoint with the given header.
func tiny(header ...int32) []byte {
	b, _ := binary.Append(nil, binary.LittleEndian, header)
	weights := make([]float32, 4000)
	for i := range weights {
		weights[i] = float32(i%7) - 3
	}
	b, _ = binary.Append(b, binary.LittleEndian, weights)
	return b
}

func TestPromptsInBatchesOrOneByOne(t *testing.T) {
	file := tiny(8, 12, 2, 4, 2, -50, 64)
	prompt := []int32{1}
	for i := range int32(45) {
		prompt = append(prompt, (i*7+3)%50)
	}
	together, err := llm.Load(session(t), bytes.NewReader(file), int64(len(file)), 0)
	if err != nil {
		t.Fatal(err)
	}
	single, err := llm.Load(session(t), bytes.NewReader(file), int64(len(file)), 0)
	if err != nil {
		t.Fatal(err)
	}
	want, err := together.Next(prompt, llm.SamplingParams{})
	if err != nil {
		t.Fatal(err)
	}
	var got int32
	for _, token := range prompt {
		if got, err = single.Next([]int32{token}, llm.SamplingParams{}); err != nil {
			t.Fatal(err)
		}
	}
	if got != want {
		t.Errorf("one by one the next token is %d, in batches %d", got, want)
	}
	if _, err := single.Next(make([]int32, 19), llm.SamplingParams{}); !errors.Is(err, llm.ErrFull) {
		t.Errorf("beyond the context: %v, want ErrFull", err)
	}
}

func TestBadFiles(t *testing.T) {
	for name, b := range map[string][]byte{
		"empty":         nil,
		"no weights":    tiny(8, 12, 2, 4, 2, 50, 64)[:28],
		"cut short":     tiny(8, 12, 2, 4, 2, 50, 64)[:2000],
		"negative":      tiny(-8, 12, 2, 4, 2, 50, 64),
		"huge":          tiny(1<<30, 12, 2, 4, 2, 50, 64),
		"huge in all":   tiny(1<<24, 1<<24, 1<<24, 4, 2, 1<<24, 1<<24),
		"heads":         tiny(8, 12, 2, 3, 2, 50, 64),
		"cache's heads": tiny(8, 12, 2, 4, 3, 50, 64),
	} {
		if _, err := llm.Load(session(t), bytes.NewReader(b), int64(len(b)), 0); !errors.Is(err, llm.ErrFormat) {
			t.Errorf("model %s: %v, want ErrFormat", name, err)
		}
	}
	for name, b := range map[string][]byte{
		"empty": nil, "cut short": {1, 0, 0, 0, 9}, "negative": {1, 0, 0, 0, 0, 0, 0, 0, 255, 255, 255, 255},
		"cut piece": {1, 0, 0, 0, 0, 0, 0, 0, 5, 0, 0, 0, 'a'},
	} {
		if _, err := tokenizer.Read(bytes.NewReader(b), 1); !errors.Is(err, llm.ErrFormat) {
			t.Errorf("tokenizer %s: %v, want ErrFormat", name, err)
		}
	}
}

// FuzzFiles loads an untrusted model and tokenizer.
func FuzzFiles(f *testing.F) {
	f.Add(tiny(8, 12, 2, 4, 2, 50, 64), "a prompt")
	f.Add(randomGGUF(f, "qwen3", nil), "a prompt")
	f.Add([]byte{1, 0, 0, 0, 0, 0, 0, 0, 1, 0, 0, 0, 'a'}, "\xff€")
	f.Fuzz(func(t *testing.T, b []byte, prompt string) {
		s := device.New(cpu.New(1<<20), 0).Session(0, kernel.Reference{})
		defer s.Close()
		if m, err := llm.Load(s, bytes.NewReader(b), int64(len(b)), 3); err == nil {
			m.Next([]int32{1}, llm.SamplingParams{})
		}
		if m, err := llm.LoadInput(modeltest.Device{Session: s, Input: b},
			"model", io.NewSectionReader(bytes.NewReader(b), 0, int64(len(b))), 3); err == nil {
			m.Next([]int32{1}, llm.SamplingParams{})
		}
		tok, err := tokenizer.Read(bytes.NewReader(b), 40)
		if err != nil {
			return
		}
		for _, id := range tok.Encode(prompt[:min(len(prompt), 200)]) {
			tok.Decode(1, id)
		}
	})
}

func BenchmarkGenerate(b *testing.B) {
	dir := models(b)
	tokens := 0
	for b.Loop() {
		m, tok := load(b, dir, 200)
		n, err := llm.Generate(m, tok, "The dog", 200, llm.SamplingParams{}, func(string, int) error { return nil })
		if err != nil {
			b.Fatal(err)
		}
		tokens += n
	}
	b.ReportMetric(float64(tokens)/b.Elapsed().Seconds(), "tokens/s")
}
