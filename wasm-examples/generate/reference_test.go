package main

import (
	"bytes"
	"cmp"
	"encoding/json"
	"flag"
	"fmt"
	"io"
	"math"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"idlemesh/gpu/model/gguf"
	"idlemesh/gpu/model/llm"
	"idlemesh/gpu/model/modeltest"
)

var (
	llamaCpp = flag.String("llama.cpp", "", "`directory` in which node-llama-cpp is installed")
	update   = flag.Bool("update", false, "write what llama.cpp answers to "+recorded)
)

// This file holds llama.cpp's reference output, with one line per model. A line starts with the model's name. For
// each generated token, it then lists the token and the two highest logits in thousandths.
const recorded = "testdata/greedy.txt"

type request struct {
	Model  string
	Prompt []int32
	Steps  int
}

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// llamaCppLogits returns the logits of each greedy step.
func llamaCppLogits(t *testing.T, q request) (logits [][]float32) {
	t.Helper()
	if err := os.WriteFile(filepath.Join(*llamaCpp, "ask.mjs"), must(os.ReadFile("testdata/llamacpp.mjs")),
		0o644); err != nil {
		t.Fatal(err)
	}
	cmd := exec.Command("node", "ask.mjs", string(must(json.Marshal(q))))
	cmd.Dir, cmd.Stderr = *llamaCpp, t.Output()
	out, err := cmd.Output()
	if err != nil || json.Unmarshal(out, &logits) != nil {
		t.Fatalf("llama.cpp: %v: %.300s", err, out)
	}
	return logits
}

func fileOf(t *testing.T, m modeltest.Model) string {
	f := must(os.Create(filepath.Join(t.TempDir(), "model.gguf")))
	defer f.Close()
	if err := m.Write(f); err != nil {
		t.Fatal(err)
	}
	return f.Name()
}

func tokens(n int) (ids []int32) {
	for i := range int32(n) {
		ids = append(ids, 4+i*i*7%499)
	}
	return ids
}

// references returns a test model for each tensor type, architecture and kind of RoPE scaling. The logit soft caps
// and sliding attention windows are made small, so that they affect the output.
func references() map[string]modeltest.Model {
	all := map[string]modeltest.Model{}
	for _, typ := range gguf.Types() {
		if typ != gguf.MXFP4 { // A test in package llm compares it with the same weights in Q5_0 instead.
			all[typ.String()] = modeltest.Small("llama", typ)
		}
	}
	type values = map[string]any
	factors := map[string]int{"rope_factors_long.weight": 24, "rope_factors_short.weight": 24}
	for name, more := range map[string]modeltest.Model{
		"llama-3":       {Values: values{".rope.freq_base": 5e5}, Vectors: map[string]int{"rope_freqs.weight": 32}},
		"qwen2":         {},
		"qwen3":         {},
		"llama-mixtral": {Experts: 8},
		"qwen3moe":      {Experts: 16},
		"qwen3-yarn": {
			Values: values{
				".rope.scaling.type": "yarn", ".rope.scaling.factor": 4.0, ".rope.scaling.original_context_length": 256,
			},
		},
		"gemma2": {
			Shared: true, Values: values{
				".attention.sliding_window": 9, ".attn_logit_softcapping": 2.0, ".final_logit_softcapping": 5.0,
			},
		},
		"gemma3": {
			Layers: 4, Values: values{
				".attention.sliding_window": 9, ".rope.freq_base": 1e6, ".rope.scaling.type": "linear",
				".rope.scaling.factor": 8.0,
			},
		},
		"gemma":          {Shared: true},
		"gemma4":         {},
		"gemma4-shared":  {Layers: 2, SharedKV: 2},
		"gemma4-experts": {Experts: 4},
		"qwen35":         {Layers: 2},
		"qwen35moe":      {Experts: 8},
		"gpt-oss":        {Family: "gpt-oss", Experts: 4, Values: values{".attention.sliding_window": 9}},
		"smollm3":        {Layers: 2},
		"granite": {
			Values: values{".embedding_scale": 3.0, ".attention.scale": 0.2, ".residual_scale": 0.4, ".logit_scale": 1.5},
		},
		"olmo2": {},
		"olmo2-window": {
			Values: values{
				".attention.sliding_window": 9, ".attention.sliding_window_pattern": []bool{false, true},
				".rope.scaling.type": "yarn", ".rope.scaling.factor": 4.0, ".rope.scaling.original_context_length": 256,
			},
		},
		"phi3": {Vectors: factors, Values: values{".rope.dimension_count": 48, ".rope.scaling.attn_factor": 1.2}},
		"phi3-long": {
			Vectors: factors, Values: values{".rope.dimension_count": 48, ".rope.scaling.original_context_length": 64},
		},
	} {
		family, _, _ := strings.Cut(name, "-")
		m := modeltest.Small(cmp.Or(more.Family, family), gguf.F32)
		m.Layers, m.Shared, m.Values, m.Vectors = m.Layers+more.Layers, more.Shared, more.Values, more.Vectors
		m.Experts, m.SharedKV = more.Experts, more.SharedKV
		all[name] = m
	}
	return all
}

// greedy runs llama.cpp, and returns the line to record and all logits.
func greedy(t *testing.T, path string) (line string, logits [][]float32) {
	logits = llamaCppLogits(t, request{Model: path, Prompt: tokens(20), Steps: 64})
	for _, v := range logits {
		best := slices.Sorted(slices.Values(v))[len(v)-2:]
		line += fmt.Sprintf(" %d %.0f %.0f", slices.Index(v, best[1]), 1000*best[1], 1000*best[0])
	}
	return line, logits
}

func load(t *testing.T, b []byte) *llm.Model {
	return must(llm.LoadInput(modeltest.NewDevice(t, b), "model",
		io.NewSectionReader(bytes.NewReader(b), 0, int64(len(b))), 100))
}

// dequantized converts a model to F32, and reports whether any tensor had another type.
func dequantized(t *testing.T, b []byte) (_ []byte, packed bool) {
	f := must(gguf.Read(bytes.NewReader(b), int64(len(b))))
	var parts []gguf.Part
	for name, x := range f.Tensors {
		parts = append(parts, gguf.Part{Name: name, Shape: x.Shape, Data: modeltest.Pack(gguf.F32, must(f.Floats(x)))})
		packed = packed || x.Type != gguf.F32
	}
	var out bytes.Buffer
	if err := gguf.Write(&out, f.Values, parts); err != nil {
		t.Fatal(err)
	}
	return out.Bytes(), packed
}

func distance(a, b []float32) (most float64) {
	for i := range a {
		most = max(most, math.Abs(float64(a[i]-b[i])))
	}
	return most
}

// compareWithLlamaCpp feeds llama.cpp's tokens to our model. Our model may choose a different token only when the two
// best logits are within the tolerance of each other.
//
// The logits have a standard deviation of about 1. With F32 weights, the two programs' logits differ because
// llama.cpp keeps its KV cache in 16 bits. With quantized weights both programs round activations to 8 bits, and a
// dequantized copy of the model is used to measure that error.
func compareWithLlamaCpp(t *testing.T, path, line string, live [][]float32) {
	const ofCache, ofRounding = 0.02, 0.2
	b := must(os.ReadFile(path))
	plain, packed := dequantized(t, b)
	m, exact, tolerance := load(t, b), load(t, plain), ofCache
	if packed {
		tolerance = 2 * ofRounding
	}
	want, next, same := strings.NewReader(line), tokens(20), 0
	var apart, ours, theirs, margin float64
	for step := range 64 {
		var token int32
		var first, second float64
		must(fmt.Fscan(want, &token, &first, &second))
		if must(m.Next(next, llm.SamplingParams{})) == token {
			same++
		} else {
			margin = max(margin, (first-second)/1000)
		}
		logits := must(m.Logits())
		apart = max(apart, math.Abs(float64(logits[token])-first/1000))
		if live != nil {
			must(exact.Next(next, llm.SamplingParams{}))
			right := must(exact.Logits())
			apart, ours, theirs = max(apart, distance(logits, live[step])), max(ours, distance(logits, right)),
				max(theirs, distance(live[step], right))
		}
		next = []int32{token}
	}
	t.Logf("%d of 64 tokens equal, the others at margins up to %.3f; logits apart by up to %.3f", same, margin, apart)
	if live != nil {
		t.Logf("from those of F32: ours %.3f, llama.cpp's %.3f", ours, theirs)
	}
	if !(max(apart, margin) <= tolerance && ours <= ofRounding) {
		t.Errorf("want at most %v, and %v from F32", tolerance, ofRounding)
	}
}
