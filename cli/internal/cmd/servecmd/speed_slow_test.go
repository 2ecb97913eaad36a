//go:build slow && models && linux

package servecmd

import (
	"bufio"
	"bytes"
	"encoding/json"
	"errors"
	"flag"
	"maps"
	"net/http"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"idlemesh/ledger/record"
)

var (
	ggufFile = flag.String("gguf", "", "`path` of the model whose speed is measured")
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
	m.Check(err)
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
	m.Check(errors.Join(err, json.Unmarshal(file, &prompts)))
	add := []string{"models", "add", *ggufFile, "--context", "1024", "--cache", "4096", "--kv-type", "f16", "--name"}
	m.Run(gateway, append(add, "m", "--no-speculation")...)
	m.serve("1")
	for _, kind := range slices.Sorted(maps.Keys(prompts)) {
		args := append(slices.Clone(add), kind)
		if *draft == "" {
			m.Run(gateway, args...)
		} else {
			m.Run(gateway, append(args, "--draft", *draft)...)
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
	m.server.Stop(os.Interrupt)
	m.logAcceptance()
}

// logAcceptance reports the counts of drafted and accepted tokens of the replicas that have ended.
func (m *mesh) logAcceptance() {
	var jobs []struct{ Job, Name string }
	m.Decode(&jobs, gateway, "job", "list")
	for _, job := range jobs {
		var result struct{ Metrics []record.Metric }
		out, _ := m.Command(gateway, "job", "result", job.Job, "-o", "json").Output() // A cancelled job gives status 1.
		m.Check(json.Unmarshal(out, &result))
		m.Logf("%s: %v", job.Name, result.Metrics)
	}
}
