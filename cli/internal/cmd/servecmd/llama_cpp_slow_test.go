//go:build slow && models && linux

package servecmd

import (
	"bytes"
	"encoding/json"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"
)

var (
	llamaBench = flag.String("llama-bench", "", "`directory` that holds llama-batched-bench; see speed.sh")
	pairs      = flag.Int("pairs", 5, "number of times that BenchmarkBatchedDecoding runs each program")
)

// A workload is a number of sequences that are prefilled and then decoded together.
type workload struct {
	sequences, prompt, generated int
	kvType                       string
}

// A llamaCppResult is a line of llama-batched-bench's output, and the peak resident size of its process.
type llamaCppResult struct {
	Prefill float64 `json:"speed_pp"` // tokens per second
	Decode  float64 `json:"speed_tg"`
	Seconds float64 `json:"t"`
	mb      float64
}

// runLlamaCpp runs llama-batched-bench, which warms up first and leaves out sampling. Flash is "on" or "off".
func (m *mesh) runLlamaCpp(w workload, flash string) (r llamaCppResult) {
	threads := fmt.Sprint(runtime.GOMAXPROCS(0))
	cmd := exec.Command(filepath.Join(*llamaBench, "llama-batched-bench"),
		"--model", *ggufFile, "--threads", threads, "--threads-batch", threads, "--flash-attn", flash,
		"--cache-type-k", w.kvType, "--cache-type-v", w.kvType,
		"--ctx-size", fmt.Sprint(w.sequences*(w.prompt+w.generated)),
		"-npl", fmt.Sprint(w.sequences), "-npp", fmt.Sprint(w.prompt), "-ntg", fmt.Sprint(w.generated),
		"--output-format", "jsonl")
	var log bytes.Buffer
	cmd.Stderr = &log
	out, err := cmd.Output()
	if err == nil {
		err = json.Unmarshal(out, &r)
	}
	if err != nil {
		m.Fatalf("llama-batched-bench: %v\n%s%s", err, out, &log)
	}
	r.mb = float64(cmd.ProcessState.SysUsage().(*syscall.Rusage).Maxrss) * 1024 / 1e6
	return r
}

// complete generates exactly the workload's number of tokens, for a prompt that shares no prefix with that of another
// number.
func (m *mesh) complete(w workload, number int) timing {
	tokens := make([]int, w.prompt)
	for i := range tokens {
		tokens[i] = 1000 + (number*w.prompt+i)*7919%20000
	}
	noStop := map[int]int{0: -100, 1: -100, 2: -100} // These are SmolLM2's stop tokens, which include its BOS token.
	got := m.timeStream("/completions", map[string]any{
		"model": "m", "prompt": tokens, "max_tokens": w.generated, "logit_bias": noStop,
	})
	if got.generated != w.generated {
		m.Errorf("a completion has %d tokens, want %d; the model ended it early", got.generated, w.generated)
	}
	return got
}

// peakMemory returns the largest peak resident size among a process's children, in MB.
func peakMemory(pid int) (mb float64) {
	lists, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/children", pid))
	for _, list := range lists {
		children, _ := os.ReadFile(list)
		for child := range strings.FieldsSeq(string(children)) {
			status, _ := os.ReadFile("/proc/" + child + "/status")
			_, rest, _ := strings.Cut(string(status), "VmHWM:")
			var kib float64
			fmt.Sscan(rest, &kib)
			mb = max(mb, kib*1024/1e6)
		}
	}
	return mb
}

// BenchmarkBesideLlamaCpp compares a long request through the whole stack, without speculation, with llama.cpp. Memory
// is the peak resident size of our worker and of their process.
func BenchmarkBesideLlamaCpp(b *testing.B) {
	for _, kvType := range []string{"f16", "q8_0", "f32"} {
		b.Run(kvType, func(b *testing.B) {
			w := workload{sequences: 1, prompt: 7936, generated: 256, kvType: kvType}
			length := fmt.Sprint(w.prompt + w.generated)
			m := newMesh(b, 1)
			m.Run(gateway, "models", "add", *ggufFile, "--name", "m", "--kv-type", kvType, "--no-speculation",
				"--batch", "1", "--context", length, "--cache", length)
			m.serve("1")
			m.Node(provider(0)).Stop(os.Interrupt) // The next worker finds the module compiled, as it usually does.
			m.await(m.URL+"/models/m", `"replicas":0`)
			m.startProvider(0)
			m.await(m.URL+"/models/m", `"replicas":1`)
			ours := m.complete(w, 0)
			mb := peakMemory(m.Node(provider(0)).Pid)
			m.Node(provider(0)).Stop(os.Kill) // The gateway would otherwise check the replica while llama.cpp runs.
			m.server.Stop(os.Kill)
			b.Logf("ours: prefill %.1f, decode %.1f, %.0f MB", ours.prefill, ours.decode, mb)
			for _, flash := range []string{"on", "off"} {
				if flash == "off" && kvType == "q8_0" { // llama.cpp quantises values only with flash attention.
					continue
				}
				theirs := m.runLlamaCpp(w, flash)
				b.Logf("llama.cpp, flash attention %s: prefill %.1f, decode %.1f, %.0f MB; ratios %.2f, %.2f, %.2f",
					flash, theirs.Prefill, theirs.Decode, theirs.mb,
					ours.prefill/theirs.Prefill, ours.decode/theirs.Decode, mb/theirs.mb)
			}
		})
	}
}

// BenchmarkBatchedDecoding alternates between 16 concurrent requests through the whole stack, without speculation,
// and llama.cpp's batched decoding. Both rates are generated tokens over the whole time. The first pair tries llama.cpp
// with and without flash attention, and the others use the faster setting.
func BenchmarkBatchedDecoding(b *testing.B) {
	w := workload{sequences: 16, prompt: 32, generated: 128, kvType: "f16"}
	total := float64(w.sequences * w.generated)
	m := newMesh(b, 1)
	m.Run(gateway, "models", "add", *ggufFile, "--name", "m", "--kv-type", w.kvType, "--no-speculation")
	m.serve("1")
	m.await(m.URL+"/models/m", `"replicas":1`)
	m.complete(workload{prompt: 16, generated: 4}, 0) // This is the counterpart of llama.cpp's warm-up.

	var ratios []float64
	flash := "on"
	for pair := range *pairs {
		var all sync.WaitGroup
		began := time.Now()
		for i := range w.sequences {
			all.Go(func() { m.complete(w, 1+pair*w.sequences+i) })
		}
		all.Wait()
		ours := time.Since(began).Seconds()

		theirs := m.runLlamaCpp(w, flash).Seconds
		if pair == 0 {
			if without := m.runLlamaCpp(w, "off").Seconds; without < theirs {
				theirs, flash = without, "off"
			}
		}
		b.Logf("tokens/s: ours %.1f; llama.cpp %.1f, flash attention %s", total/ours, total/theirs, flash)
		ratios = append(ratios, theirs/ours)
	}
	b.ReportMetric(median(ratios), "times")
}
