package main

import (
	"bytes"
	"encoding/json"
	"flag"
	"fmt"
	"os"
	"os/exec"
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
	llamaBench = flag.String("llama-bench", "", "`directory` that holds llama-bench; see build-llama-cpp.sh")
	pairs      = flag.Int("pairs", 5, "number of times that TestSpeed runs each program")
	models     = flag.String("models", "", "`paths` of the GGUF files for TestSpeed, separated as in PATH")
)

// TestSpeed alternates between this module in the sandbox and llama-bench, and prints their tokens per second.
func TestSpeed(t *testing.T) {
	if *llamaBench == "" {
		t.Skip("requires -llama-bench; see compare.sh")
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
	seconds(short, 1)
	var ours, theirs, ratios rateSeries
	var reads float64
	for range *pairs {
		// Each figure is the difference between two jobs, which leaves out starting the module and loading the model.
		// The job with a single token has also made one pass over the weights, which is added back.
		var our rates
		our.decode = steps / (seconds(short, steps+1) - seconds(short, 1))
		our.prefill = prompt / (seconds(long, 1) - seconds(token, 1) + 1/our.decode)
		their := runLlamaBench(t, path, prompt, steps)
		t.Logf("ours %.1f, llama.cpp %.1f", our, their)
		ours.add(our)
		theirs.add(their)
		ratios.add(rates{our.prefill / their.prefill, our.decode / their.decode})
		reads = max(reads, readsPerSecond(b))
	}
	gb := float64(len(b)) / 1e9
	t.Logf("%d MB, %d threads, medians of %d pairs", len(b)/1e6, runtime.GOMAXPROCS(0), *pairs)
	t.Logf("prefill: ours %.1f, llama.cpp %.1f, ratio %.2f",
		median(ours.prefill), median(theirs.prefill), median(ratios.prefill))
	t.Logf("decode: ours %.1f, llama.cpp %.1f, ratio %.2f",
		median(ours.decode), median(theirs.decode), median(ratios.decode))
	t.Logf("GB/s: ours %.1f, llama.cpp %.1f, a plain read %.1f",
		median(ours.decode)*gb, median(theirs.decode)*gb, reads*gb)
}

// rates are in tokens per second.
type rates struct{ prefill, decode float64 }

type rateSeries struct{ prefill, decode []float64 }

func (s *rateSeries) add(r rates) {
	s.prefill = append(s.prefill, r.prefill)
	s.decode = append(s.decode, r.decode)
}

func median(v []float64) float64 { return slices.Sorted(slices.Values(v))[len(v)/2] }

// runLlamaBench runs llama-bench with and without flash attention, and returns the better of each rate. The program
// warms up before every measurement, and leaves out sampling.
func runLlamaBench(t *testing.T, path string, prompt, steps int) (best rates) {
	cmd := exec.Command(filepath.Join(*llamaBench, "llama-bench"), "--model", path,
		"--n-prompt", fmt.Sprint(prompt), "--n-gen", fmt.Sprint(steps), "--threads", fmt.Sprint(runtime.GOMAXPROCS(0)),
		"--flash-attn", "on,off", "--repetitions", "1", "--output", "json")
	cmd.Stderr = t.Output()
	var results []struct {
		Prompt int     `json:"n_prompt"`
		Rate   float64 `json:"avg_ts"`
	}
	out, err := cmd.Output()
	if err == nil {
		err = json.Unmarshal(out, &results)
	}
	if err != nil {
		t.Fatalf("llama-bench: %v: %.300s", err, out)
	}
	for _, r := range results {
		if r.Prompt > 0 {
			best.prefill = max(best.prefill, r.Rate)
		} else {
			best.decode = max(best.decode, r.Rate)
		}
	}
	return best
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
