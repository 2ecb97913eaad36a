package main

import (
	"bytes"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"idlemesh/gpu/model/gguf"
	"idlemesh/gpu/model/modeltest"
	"idlemesh/gpu/model/tokenizer"
	"idlemesh/wasm-examples/trial"
)

var (
	rounds = flag.Int("rounds", 3, "number of rounds in which TestSpeed alternates between both programs")
	models = flag.String("models", "", "`paths` of the GGUF files for TestSpeed, separated as in PATH")
)

// TestSpeed prints the tokens per second of this module in the sandbox, and of llama.cpp with and without flash
// attention. It reports the best round of each.
func TestSpeed(t *testing.T) {
	if *llamaCpp == "" {
		t.Skip("requires -llama.cpp; see compare.sh")
	}
	for _, path := range filepath.SplitList(*models) {
		t.Run(filepath.Base(path), func(t *testing.T) { compareSpeed(t, path, " again") })
	}
	t.Run("random Qwen3.5-2B", func(t *testing.T) { compareSpeed(t, fileOf(t, modeltest.Qwen35With2B()), "a") })
}

// compareSpeed builds its prompts from a text that is one token.
func compareSpeed(t *testing.T, path, token string) {
	const prompt, steps = 512, 64
	b := must(os.ReadFile(path))
	f := must(gguf.Read(bytes.NewReader(b), int64(len(b))))
	tok := must(tokenizer.FromGGUF(f, len(f.Values["tokenizer.ggml.tokens"].([]string))))
	// A trained model goes on counting, so it does not stop early.
	short, long := "1, 2, 3,", strings.Repeat(token, prompt+1-len(tok.Encode(token)))
	if n := len(tok.Encode(long)); n != prompt {
		t.Fatalf("the prompt has %d tokens, want %d", n, prompt)
	}
	run := trial.Prepare(t, "exe", map[string]string{"model": string(b)})
	seconds := func(text string, tokens int) float64 {
		began := time.Now()
		result := run("-temperature", "0", "-steps", fmt.Sprint(len(tok.Encode(text))+tokens), "-prompt", text)
		if n := result.Metrics["tokens"]; n != float64(tokens) {
			t.Fatalf("wrote %v tokens, want %d", n, tokens)
		}
		return time.Since(began).Seconds()
	}
	var single, start, prefill, decode, memory []float64
	var theirs, a answer
	seconds(short, 1)
	for i := range 2 * *rounds {
		single, prefill = append(single, seconds(token, 1)), append(prefill, seconds(long, 1))
		start, decode = append(start, seconds(short, 1)), append(decode, seconds(short, steps+1))
		memory = append(memory, readsPerSecond(b))
		a = runLlamaCpp(t, request{
			Model: path, Prompt: tok.Encode(long), Steps: steps, Threads: runtime.GOMAXPROCS(0), Flash: i%2 == 1,
			Timed: true,
		})
		theirs.Prefill, theirs.Decode = max(theirs.Prefill, a.Prefill), max(theirs.Decode, a.Decode)
	}
	// Each figure is the difference between two jobs, which leaves out starting the module and loading the model.
	// The job with a single token has also made one pass over the weights, which is added back.
	ours := answer{Decode: steps / (slices.Min(decode) - slices.Min(start))}
	ours.Prefill = prompt / (slices.Min(prefill) - slices.Min(single) + 1/ours.Decode)
	gb := float64(len(b)) / 1e9
	t.Logf("%d MB, %d threads; llama.cpp %s, %s", len(b)/1e6, runtime.GOMAXPROCS(0), a.Release, a.System)
	t.Logf("prefill: ours %.1f, llama.cpp %.1f, ratio %.2f", ours.Prefill, theirs.Prefill, ours.Prefill/theirs.Prefill)
	t.Logf("decode: ours %.1f, llama.cpp %.1f, ratio %.2f", ours.Decode, theirs.Decode, ours.Decode/theirs.Decode)
	t.Logf("GB/s: ours %.1f, llama.cpp %.1f, a plain read %.1f; a job of one token %.2f s",
		ours.Decode*gb, theirs.Decode*gb, slices.Max(memory)*gb, slices.Min(start))
}

// readsPerSecond measures memory bandwidth, as the number of times per second that all threads together can read b.
func readsPerSecond(b []byte) float64 {
	var all sync.WaitGroup
	began := time.Now()
	for part := range slices.Chunk(b, len(b)/runtime.GOMAXPROCS(0)+1) {
		all.Go(func() {
			for range 8 {
				runtime.KeepAlive(bytes.Count(part, []byte{0}))
			}
		})
	}
	all.Wait()
	return 8 / time.Since(began).Seconds()
}
