package main

import (
	"bytes"
	"flag"
	"fmt"
	"os"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"idlemesh/gpu/model/gguf"
	"idlemesh/gpu/model/modeltest"
	"idlemesh/wasm-examples/trial"
)

var rounds = flag.Int("rounds", 3, "number of rounds in which TestSpeed alternates between both programs")

// TestSpeed prints the tokens per second of this module in the sandbox, and of llama.cpp with and without flash
// attention. It reports the best round of each. The model has 12 of the 16 layers of Llama 3.2 1B.
func TestSpeed(t *testing.T) {
	if *llamaCpp == "" {
		t.Skip("requires -llama.cpp; see compare.sh")
	}
	const prompt, steps = 512, 64
	for _, typ := range []gguf.Type{gguf.Q4K, gguf.Q8} {
		t.Run(typ.String(), func(t *testing.T) {
			path := fileOf(t, modeltest.Model{Family: "llama", Dim: 2048, Hidden: 8192, Layers: 12, Heads: 32,
				KVHeads: 8, Head: 64, Vocab: 128256,
				Type: typ, Mixed: typ == gguf.Q4K, Shared: true})
			b := must(os.ReadFile(path))
			run := trial.Prepare(t, "exe", map[string]string{"model": string(b)})
			job := func(steps int, text string) (seconds, generated float64) {
				began := time.Now()
				result := run("-temperature", "0", "-steps", fmt.Sprint(steps), "-prompt", text)
				return time.Since(began).Seconds(), result.Metrics["tokens"]
			}
			var start, prefill, decode, memory []float64
			var theirs, a answer
			job(1, "")
			for range *rounds {
				for range 2 {
					one, _ := job(1, "")
					read, first := job(prompt, strings.Repeat("x", prompt-2))
					written, generated := job(steps+1, "")
					if first != 1 || generated != steps+1 {
						t.Fatalf("wrote %v and %v tokens, want 1 and %d", first, generated, steps+1)
					}
					start, prefill, decode, memory = append(start, one), append(prefill, read), append(decode, written),
						append(memory, readsPerSecond(b))
					a = runLlamaCpp(t, request{
						Model: path, Prompt: tokens(prompt), Steps: steps, Threads: runtime.GOMAXPROCS(0),
						Flash: len(start)%2 == 0, Timed: true,
					})
					theirs.Prefill, theirs.Decode = max(theirs.Prefill, a.Prefill), max(theirs.Decode, a.Decode)
				}
			}
			token := (slices.Min(decode) - slices.Min(start)) / steps
			// Startup time is removed by subtracting a baseline run. That run also generated one token, so add the
			// time of one token back.
			ours := answer{Decode: 1 / token, Prefill: prompt / (slices.Min(prefill) - slices.Min(start) + token)}
			gb := float64(len(b)) / 1e9
			t.Logf("%d MB, %d threads; llama.cpp %s, %s", len(b)/1e6, runtime.GOMAXPROCS(0), a.Release, a.System)
			t.Logf("prefill: ours %.1f, llama.cpp %.1f, ratio %.2f",
				ours.Prefill, theirs.Prefill, ours.Prefill/theirs.Prefill)
			t.Logf("decode: ours %.1f, llama.cpp %.1f, ratio %.2f",
				ours.Decode, theirs.Decode, ours.Decode/theirs.Decode)
			t.Logf("GB/s: ours %.1f, llama.cpp %.1f, a plain read %.1f; a job of one token %.2f s",
				ours.Decode*gb, theirs.Decode*gb, slices.Max(memory)*gb, slices.Min(start))
		})
	}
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
