package llm_test

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"math"
	"math/rand/v2"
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
)

func loadFile(t testing.TB, b []byte, steps int) (*llm.Model, error) {
	return llm.LoadInput(modeltest.NewDevice(t, b), "model",
		io.NewSectionReader(bytes.NewReader(b), 0, int64(len(b))), steps)
}

// TestGGUF checks that F32 weights reproduce the output of llama2.c, and that smaller types mostly choose the same
// tokens.
func TestGGUF(t *testing.T) {
	dir := models(t)
	for n := range 2 {
		prompt, _ := os.ReadFile(filepath.Join(dir, fmt.Sprintf("greedy-%d.prompt", n)))
		want, err := os.ReadFile(filepath.Join(dir, fmt.Sprintf("greedy-%d.txt", n)))
		if err != nil {
			t.Fatal(err)
		}
		m, err := loadFile(t, modeltest.Stories(t, dir, gguf.F32), 200)
		if err != nil {
			t.Fatal(err)
		}
		var got strings.Builder
		if _, err := llm.Generate(m, m.Tokenizer, strings.TrimSuffix(string(prompt), "\n"), 200, llm.SamplingParams{},
			func(piece string, _ int) error {
				got.WriteString(piece)
				return nil
			}); err != nil || got.String()+"\n" != string(want) {
			t.Errorf("F32 wrote %v\n%s\nwant:\n%s", err, got.String(), want)
		}
		for typ, least := range map[gguf.Type]float64{gguf.F16: 0.98, gguf.Q8: 0.9, gguf.Q4: 0.6} {
			if share := agreement(t, modeltest.Stories(t, dir, typ), strings.TrimSpace(string(want))); share < least {
				t.Errorf("type %d chooses %.2f of the same tokens, want %.2f", typ, share, least)
			} else {
				t.Logf("type %d chooses %.2f of the same tokens", typ, share)
			}
		}
	}
}

// agreement returns the fraction of a text's tokens that the model predicts greedily.
func agreement(t *testing.T, b []byte, text string) float64 {
	t.Helper()
	m, err := loadFile(t, b, 0)
	if err != nil {
		t.Fatal(err)
	}
	tokens := m.Tokenizer.Encode(text)
	same, before := 0, m.Tokenizer.Begin
	for _, want := range tokens {
		got, err := m.Next([]int32{before}, llm.SamplingParams{})
		if err != nil {
			t.Fatal(err)
		}
		if got == want {
			same++
		}
		before = want
	}
	return float64(same) / float64(len(tokens))
}

func TestRefusesGGUF(t *testing.T) {
	for name, tc := range map[string]struct {
		values map[string]any
		want   string
	}{
		"another family":   {map[string]any{"general.architecture": "mamba"}, `"mamba"`},
		"no family":        {map[string]any{"general.architecture": nil}, "general.architecture"},
		"no heads":         {map[string]any{"llama.attention.head_count": int64(0)}, "dimension 0"},
		"heads of one":     {map[string]any{"llama.attention.key_length": int64(1)}, "heads of size 1"},
		"too many layers":  {map[string]any{"llama.block_count": int64(5000)}, "5000 layers"},
		"more layers":      {map[string]any{"llama.block_count": int64(2)}, "blk.1.attn_norm.weight"},
		"another width":    {map[string]any{"llama.feed_forward_length": int64(64)}, "blk.0.ffn_gate.weight"},
		"scaled positions": {map[string]any{"llama.rope.scaling.type": "dynamic"}, `"dynamic"`},
		"more than a head": {
			map[string]any{"llama.rope.dimension_count": int64(10)}, "RoPE dimension 10 for heads of size 8",
		},
		"experts": {map[string]any{"llama.expert_count": int64(8)}, "8 experts"},
		"a later part": {
			map[string]any{"split.no": int64(1), "split.count": int64(2)}, "part 2 of 2, want part 1",
		},
		"no vocabulary":      {map[string]any{"tokenizer.ggml.tokens": nil}, "tokenizer.ggml.tokens"},
		"a vocabulary short": {map[string]any{"tokenizer.ggml.tokens": []string{"a"}}, "it has 1 tokens"},
	} {
		t.Run(name, func(t *testing.T) {
			if _, err := loadFile(t, randomGGUF(t, "llama", tc.values), 3); !errors.Is(err, llm.ErrFormat) ||
				!strings.Contains(err.Error(), tc.want) {
				t.Errorf("LoadInput = %v, want %s", err, tc.want)
			}
		})
	}
}

// randomGGUF returns a small random model with a byte vocabulary. The change map overrides the model's metadata, and
// a nil value in it deletes a key.
func randomGGUF(t testing.TB, family string, change map[string]any) []byte {
	t.Helper()
	const dim, hidden, heads, kv, head, pieces = 32, 96, 4, 2, 8, 256
	values := map[string]any{"general.architecture": family, family + ".rope.freq_base": 500.0,
		family + ".attention.layer_norm_rms_epsilon": 1e-6, "tokenizer.ggml.model": "gpt2",
		"tokenizer.ggml.pre":    "qwen2",
		"tokenizer.ggml.tokens": tokenizer.Bytes(), "tokenizer.ggml.merges": []string{}}
	for name, v := range map[string]int64{"embedding_length": dim, "feed_forward_length": hidden, "block_count": 1,
		"context_length":       64,
		"attention.head_count": heads, "attention.head_count_kv": kv} {
		values[family+"."+name] = v
	}
	r := rand.New(rand.NewPCG(1, 2))
	var parts []gguf.Part
	add := func(name string, shape ...uint64) {
		n := shape[0]
		if len(shape) > 1 {
			n *= shape[1]
		}
		v := make([]float32, n)
		for i := range v {
			v[i] = float32(r.NormFloat64() / 3)
		}
		parts = append(parts, gguf.Part{Name: name, Shape: shape, Data: modeltest.Pack(gguf.F32, v)})
	}
	inner := uint64(heads * head)
	if family == "qwen3" {
		inner *= 2
		values["qwen3.attention.key_length"] = int64(2 * head)
		add("blk.0.attn_q_norm.weight", 2*head)
		add("blk.0.attn_k_norm.weight", 2*head)
	}
	if family == "qwen2" {
		add("blk.0.attn_q.bias", inner)
		add("blk.0.attn_k.bias", inner/heads*kv)
		add("blk.0.attn_v.bias", inner/heads*kv)
	}
	add("token_embd.weight", dim, pieces)
	add("output.weight", dim, pieces)
	for _, norm := range []string{"output_norm.weight", "blk.0.attn_norm.weight", "blk.0.ffn_norm.weight"} {
		add(norm, dim)
	}
	add("blk.0.attn_q.weight", dim, inner)
	add("blk.0.attn_k.weight", dim, inner/heads*kv)
	add("blk.0.attn_v.weight", dim, inner/heads*kv)
	add("blk.0.attn_output.weight", inner, dim)
	add("blk.0.ffn_gate.weight", dim, hidden)
	add("blk.0.ffn_up.weight", dim, hidden)
	add("blk.0.ffn_down.weight", hidden, dim)
	for name, v := range change {
		values[name] = v
		if v == nil {
			delete(values, name)
		}
	}
	var out bytes.Buffer
	if err := gguf.Write(&out, values, parts); err != nil {
		t.Fatal(err)
	}
	return out.Bytes()
}

// TestMatchesReferenceModel compares the kernels with a direct float64 implementation.
func TestMatchesReferenceModel(t *testing.T) {
	for _, family := range []string{"llama", "qwen2", "qwen3"} {
		t.Run(family, func(t *testing.T) {
			b := randomGGUF(t, family, nil)
			m, err := loadFile(t, b, 0)
			if err != nil {
				t.Fatal(err)
			}
			f, err := gguf.Read(bytes.NewReader(b), int64(len(b)))
			if err != nil {
				t.Fatal(err)
			}
			seen := map[int32]bool{}
			p := referenceModel{t: t, f: f, family: family, head: 8}
			if family == "qwen3" {
				p.head = 16
			}
			for token := int32('a'); len(p.keys) < 40; {
				got, err := m.Next([]int32{token}, llm.SamplingParams{})
				if err != nil {
					t.Fatal(err)
				}
				if want := p.next(int(token)); got != want {
					t.Fatalf("token %d is %d, want %d", len(p.keys), got, want)
				}
				seen[got] = true
				// Vary the next input token, because a random model would otherwise repeat one token.
				token = got ^ int32(len(p.keys))
			}
			if len(seen) < 5 {
				t.Errorf("only %d distinct tokens were chosen, too few for a meaningful test", len(seen))
			}
		})
	}
}

// TestAdapt checks that an adapter changes the output, and that an adapter for another model is rejected.
func TestAdapt(t *testing.T) {
	b := randomGGUF(t, "llama", nil)
	write := func(a *lora.Adapter) (ids []int32, err error) {
		m, err := loadFile(t, b, 0)
		if err != nil {
			t.Fatal(err)
		}
		if a != nil {
			if err := m.Adapt(a); err != nil {
				return nil, err
			}
		}
		for id := int32(1); len(ids) < 10; ids = append(ids, id) {
			if id, err = m.Next([]int32{id}, llm.SamplingParams{}); err != nil {
				t.Fatal(err)
			}
		}
		return ids, nil
	}
	tensor := func(rows, columns int) lora.Tensor {
		return lora.Tensor{
			Rows: rows, Columns: columns, Data: modeltest.Pack(gguf.F32, slices.Repeat([]float32{0.5}, rows*columns)),
		}
	}
	const name = "blk.0.ffn_down.weight.lora_"
	plain, _ := write(nil)
	for what, tc := range map[string]struct {
		tensors map[string]lora.Tensor
		want    string
	}{
		"for this model": {map[string]lora.Tensor{name + "a": tensor(2, 96), name + "b": tensor(32, 2)}, ""},
		"another width": {
			map[string]lora.Tensor{name + "a": tensor(2, 95), name + "b": tensor(32, 2)}, "does not fit this model",
		},
		"another rank": {
			map[string]lora.Tensor{name + "a": tensor(3, 96), name + "b": tensor(32, 3)}, "does not fit this model",
		},
		"half of a pair": {map[string]lora.Tensor{name + "a": tensor(2, 96)}, "does not fit this model"},
		"more layers": {
			map[string]lora.Tensor{"blk.1.ffn_down.weight.lora_a": tensor(2, 96)}, "1 of the adapter's tensors",
		},
	} {
		got, err := write(&lora.Adapter{Rank: 2, Alpha: 4, Tensors: tc.tensors})
		if tc.want == "" && (err != nil || slices.Equal(got, plain)) {
			t.Errorf("%s: it writes %v, %v", what, got, err)
		}
		if tc.want != "" && (!errors.Is(err, lora.ErrFormat) || !strings.Contains(err.Error(), tc.want)) {
			t.Errorf("%s: %v, want %q", what, err, tc.want)
		}
	}
}

// A referenceModel is a direct float64 implementation of a one-layer model.
type referenceModel struct {
	t            *testing.T
	f            *gguf.File
	family       string
	head         int
	keys, values [][]float64
}

func (p *referenceModel) tensor(name string) []float64 {
	tensor, ok := p.f.Tensors[name]
	if !ok {
		return nil
	}
	v, err := p.f.Floats(tensor)
	if err != nil {
		p.t.Fatal(err)
	}
	out := make([]float64, len(v))
	for i, x := range v {
		out[i] = float64(x)
	}
	return out
}

func (p *referenceModel) linear(name string, x []float64) []float64 {
	w, bias := p.tensor(name+".weight"), p.tensor(name+".bias")
	out := make([]float64, len(w)/len(x))
	copy(out, bias)
	for i := range out {
		for j, v := range x {
			out[i] += w[i*len(x)+j] * v
		}
	}
	return out
}

func (p *referenceModel) norm(name string, x []float64) []float64 {
	w, sum := p.tensor(name+".weight"), 0.0
	for _, v := range x {
		sum += v * v / float64(len(x))
	}
	out := make([]float64, len(x))
	for i, v := range x {
		out[i] = v / math.Sqrt(sum+1e-6) * w[i]
	}
	return out
}

// applyRoPE rotates each head by its position, after the QK norm if the model has one.
func (p *referenceModel) applyRoPE(norm string, x []float64) []float64 {
	var out []float64
	for ; len(x) > 0; x = x[p.head:] {
		h := x[:p.head]
		if p.family == "qwen3" {
			h = p.norm(norm, h)
		}
		turned := make([]float64, p.head)
		for i := range p.head / 2 {
			a, b := 2*i, 2*i+1
			if p.family != "llama" {
				a, b = i, i+p.head/2
			}
			sin, cos := math.Sincos(float64(len(p.keys)) * math.Pow(500, -2*float64(i)/float64(p.head)))
			turned[a], turned[b] = h[a]*cos-h[b]*sin, h[a]*sin+h[b]*cos
		}
		out = append(out, turned...)
	}
	return out
}

func (p *referenceModel) attend(q []float64) []float64 {
	var out []float64
	for h := range 4 {
		at, sum := h/2*p.head, 0.0
		mix := make([]float64, p.head)
		for t, key := range p.keys {
			score := 0.0
			for i := range p.head {
				score += q[h*p.head+i] * key[at+i]
			}
			e := math.Exp(score / math.Sqrt(float64(p.head)))
			sum += e
			for i := range mix {
				mix[i] += e * p.values[t][at+i]
			}
		}
		for _, v := range mix {
			out = append(out, v/sum)
		}
	}
	return out
}

func (p *referenceModel) next(token int) int32 {
	x := slices.Clone(p.tensor("token_embd.weight")[32*token:][:32])
	add := func(v []float64) {
		for i := range x {
			x[i] += v[i]
		}
	}
	n := p.norm("blk.0.attn_norm", x)
	q, k, v := p.applyRoPE("blk.0.attn_q_norm", p.linear("blk.0.attn_q", n)),
		p.applyRoPE("blk.0.attn_k_norm", p.linear("blk.0.attn_k", n)), p.linear("blk.0.attn_v", n)
	p.keys, p.values = append(p.keys, k), append(p.values, v)
	add(p.linear("blk.0.attn_output", p.attend(q)))
	n = p.norm("blk.0.ffn_norm", x)
	gate, up := p.linear("blk.0.ffn_gate", n), p.linear("blk.0.ffn_up", n)
	for i, g := range gate {
		up[i] *= g / (1 + math.Exp(-g))
	}
	add(p.linear("blk.0.ffn_down", up))
	logits := p.linear("output", p.norm("output_norm", x))
	return int32(slices.Index(logits, slices.Max(logits)))
}
