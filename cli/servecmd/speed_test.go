//go:build models && linux

package servecmd

import (
	"bufio"
	"bytes"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"maps"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"idlemesh/ledger/record"
)

var (
	ggufFile = flag.String("gguf", "", "`path` of the model whose speed is measured")
	llamaCpp = flag.String("llama.cpp", "", "`directory` in which node-llama-cpp is installed")
	noFlash  = flag.Bool("no-flash", false, "run llama.cpp only without flash attention")
	draft    = flag.String("draft", "", "`path` of a draft model for BenchmarkSpeculation")
)

// A timing describes one streamed completion.
type timing struct {
	text            string
	generated       int     // tokens
	prefill, decode float64 // tokens per second
}

// timeStream sends a greedy request to a route of the server.
func (m *mesh) timeStream(route string, fields map[string]any) (t timing) {
	fields["stream"], fields["stream_options"], fields["temperature"] = true, map[string]any{"include_usage": true}, 0
	body, _ := json.Marshal(fields)
	q, _ := http.NewRequest("POST", m.URL+route, bytes.NewReader(body))
	q.Header = http.Header{"Content-Type": {"application/json"}, "Authorization": {"Bearer " + m.Key}}
	began, first := time.Now(), time.Time{}
	r, err := http.DefaultClient.Do(q)
	m.check(err)
	defer r.Body.Close()
	for lines := bufio.NewScanner(r.Body); lines.Scan(); {
		var chunk struct {
			Choices []struct {
				Text  string
				Delta struct{ Content string }
			}
			Usage map[string]any
		}
		json.Unmarshal(bytes.TrimPrefix(lines.Bytes(), []byte("data: ")), &chunk)
		for _, c := range chunk.Choices {
			if t.text += c.Text + c.Delta.Content; t.text != "" && first.IsZero() {
				first = time.Now()
			}
		}
		if u := chunk.Usage; u != nil {
			t.prefill = u["prompt_tokens"].(float64) / first.Sub(began).Seconds()
			t.generated = int(u["completion_tokens"].(float64))
			t.decode = float64(t.generated-1) / time.Since(first).Seconds()
		}
	}
	if t.decode == 0 {
		m.Fatalf("the request gave %s and no usage", r.Status)
	}
	return t
}

// peakMemory returns the largest peak resident size among a process's children in MB, divided into the pages of the
// program's files and the rest.
func peakMemory(pid int) (mb, program float64) {
	lists, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/children", pid))
	for _, list := range lists {
		children, _ := os.ReadFile(list)
		for _, child := range strings.Fields(string(children)) {
			status, _ := os.ReadFile("/proc/" + child + "/status")
			field := func(name string) (kb float64) {
				_, rest, _ := strings.Cut(string(status), name+":")
				fmt.Sscan(rest, &kb)
				return kb * 1024 / 1e6
			}
			if own := field("VmHWM") - field("RssFile"); own > mb {
				mb, program = own, field("RssFile")
			}
		}
	}
	return mb, program
}

// BenchmarkBesideLlamaCpp compares a long request through the whole stack, without speculation, with llama.cpp. Our
// memory is the peak resident size of the worker. Like that of llama.cpp, it leaves out the program itself.
func BenchmarkBesideLlamaCpp(b *testing.B) {
	const prompt, generated = 7936, 256
	for _, kv := range []string{"f16", "q8_0", "f32"} {
		b.Run(kv, func(b *testing.B) {
			m, tokens := newMesh(b, 1), make([]int, prompt)
			for i := range tokens {
				tokens[i] = 1000 + i*7919%20000
			}
			m.run(gateway, "models", "add", *ggufFile, "--name", "m", "--kv-type", kv, "--no-speculation",
				"--batch", "1", "--context", fmt.Sprint(prompt+generated), "--cache", fmt.Sprint(prompt+generated))
			m.serve("1")
			stop(m.providers[0], os.Interrupt) // The next worker finds the module compiled, as it usually does.
			m.await(m.URL+"/models/m", `"replicas":0`)
			m.startProvider(0)
			m.await(m.URL+"/models/m", `"replicas":1`)
			ours := m.timeStream("/completions", map[string]any{
				"model": "m", "prompt": tokens, "max_tokens": generated, "logit_bias": map[int]int{0: -100, 2: -100},
			})
			memory, program := peakMemory(m.providers[0].Process.Pid)
			stop(m.providers[0], os.Kill) // The gateway would otherwise check the replica while llama.cpp runs.
			stop(m.server, os.Kill)
			b.Logf("ours: prefill %.1f, decode %.1f, %.0f MB, and %.0f MB of the program",
				ours.prefill, ours.decode, memory, program)
			for _, flash := range []bool{true, false} {
				// llama.cpp quantises values only with flash attention.
				if !flash && kv == "q8_0" || flash && *noFlash {
					continue
				}
				theirs := m.runLlamaCpp(map[string]any{
					"Model": *ggufFile, "Prompts": [][]int{tokens}, "Steps": generated, "Threads": runtime.GOMAXPROCS(0),
					"Flash": flash, "KV": strings.ToUpper(kv),
				})
				b.Logf("llama.cpp %s, flash attention %v: prefill %.1f, decode %.1f, %.0f MB; ratios %.2f, %.2f, %.2f",
					theirs.Release, flash, theirs.Prefill, theirs.Decode, theirs.MB, ours.prefill/theirs.Prefill,
					ours.decode/theirs.Decode, memory/theirs.MB)
			}
		})
	}
}

// BenchmarkBatchedDecoding alternates between 16 concurrent requests through the whole stack, without speculation,
// and llama.cpp's batched decoding of the same prompts. Both rates are generated tokens over the whole time.
func BenchmarkBatchedDecoding(b *testing.B) {
	const sequences, prompt, generated, rounds = 16, 32, 128, 3
	m := newMesh(b, 1)
	m.run(gateway, "models", "add", *ggufFile, "--name", "m", "--no-speculation")
	m.serve("1")
	m.await(m.URL+"/models/m", `"replicas":1`)
	var ratios []float64
	for round := range rounds {
		var all sync.WaitGroup
		prompts, began := make([][]int, sequences), time.Now()
		for i := range prompts {
			for j := range prompt { // No two prompts share a prefix.
				prompts[i] = append(prompts[i], 1000+((round*sequences+i)*prompt+j)*7919%20000)
			}
			all.Go(func() {
				got := m.timeStream("/completions", map[string]any{
					"model": "m", "prompt": prompts[i], "max_tokens": generated, "logit_bias": map[int]int{0: -100, 2: -100},
				})
				if got.generated != generated {
					b.Errorf("a completion has %d tokens, want %d; the model ended it early", got.generated, generated)
				}
			})
		}
		all.Wait()
		ours, best := sequences*generated/time.Since(began).Seconds(), 0.0
		for _, flash := range []bool{true, false} {
			theirs := m.runLlamaCpp(map[string]any{
				"Model": *ggufFile, "Prompts": prompts, "Steps": generated, "Threads": runtime.GOMAXPROCS(0),
				"Flash": flash, "KV": "F16",
			})
			b.Logf("ours %.1f tokens/s; llama.cpp %s, flash attention %v: %.1f",
				ours, theirs.Release, flash, theirs.Overall)
			best = max(best, theirs.Overall)
		}
		ratios = append(ratios, ours/best)
	}
	b.ReportMetric(median(ratios), "times")
}

type llamaCppResult struct {
	Release                      string
	Prefill, Decode, Overall, MB float64
}

func (m *mesh) runLlamaCpp(request map[string]any) (r llamaCppResult) {
	script, errRead := os.ReadFile("testdata/llama_cpp.mjs")
	input, _ := json.Marshal(request)
	m.check(errors.Join(errRead, os.WriteFile(filepath.Join(*llamaCpp, "llama_cpp.mjs"), script, 0o600)))
	cmd := exec.Command("node", "llama_cpp.mjs")
	cmd.Dir, cmd.Stdin, cmd.Stderr = *llamaCpp, bytes.NewReader(input), os.Stderr
	out, err := cmd.Output()
	m.check(errors.Join(err, json.Unmarshal(out, &r)))
	return r
}

// loops reports whether a text repeats 60 of its own bytes.
func loops(text string) bool {
	for i := 0; i+60 <= len(text); i += 10 {
		if strings.Contains(text[i+1:], text[i:i+60]) {
			return true
		}
	}
	return false
}

// BenchmarkSpeculation compares the decode speed with and without speculation, for each kind of prompt in
// testdata/prompts.json. It alternates between both, and takes the better of two runs of each.
func BenchmarkSpeculation(b *testing.B) {
	var prompts map[string][]string
	m := newMesh(b, 1)
	file, err := os.ReadFile("testdata/prompts.json")
	m.check(errors.Join(err, json.Unmarshal(file, &prompts)))
	add := []string{"models", "add", *ggufFile, "--context", "1024", "--cache", "4096", "--kv-type", "f16", "--name"}
	m.run(gateway, append(add, "m", "--no-speculation")...)
	m.serve("1")
	for _, kind := range slices.Sorted(maps.Keys(prompts)) {
		args := append(slices.Clone(add), kind)
		if *draft == "" {
			m.run(gateway, args...)
		} else {
			m.run(gateway, append(args, "--draft", *draft)...)
		}
		m.await(m.URL+"/models/"+kind, `"replicas":1`)
		var ratios []float64
		for _, prompt := range prompts[kind] {
			var best [2]timing
			for i := range 4 {
				t := m.timeStream("/chat/completions", map[string]any{
					"model": []string{"m", kind}[i%2], "max_tokens": 128,
					"messages": []map[string]string{{"role": "user", "content": prompt}},
				})
				best[i%2].text = t.text
				if i == 0 && loops(t.text) {
					break
				}
				best[i%2].decode = max(best[i%2].decode, t.decode)
			}
			if loops(best[0].text) {
				continue
			} else if best[0].text != best[1].text {
				b.Errorf("speculation changed %q to %q", best[0].text, best[1].text)
			}
			ratios = append(ratios, best[1].decode/best[0].decode)
		}
		b.Logf("%s: %d of %d outputs do not loop; speed-ups %.2f", kind, len(ratios), len(prompts[kind]), ratios)
	}
	stop(m.server, os.Interrupt)
	m.logAcceptance()
}

// logAcceptance reports the counts of drafted and accepted tokens of the replicas that have ended.
func (m *mesh) logAcceptance() {
	var jobs []struct{ Job, Name string }
	m.read(&jobs, "job", "list")
	for _, job := range jobs {
		var result struct{ Metrics []record.Metric }
		out, _ := m.command(gateway, "job", "result", job.Job, "-o", "json").Output() // A cancelled job gives status 1.
		m.check(json.Unmarshal(out, &result))
		m.Logf("%s: %v", job.Name, result.Metrics)
	}
}
