//go:build slow

package servecmd

import (
	"bytes"
	"encoding/json"
	"math"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"testing"

	"idlemesh/gpu/model/gguf"
	"idlemesh/gpu/model/modeltest"
)

// Slow: It serves a model on a mesh of processes.
func TestRecurrentModelSurvivesLostReplicas(t *testing.T) {
	t.Parallel()
	m, model := newMesh(t, 2), small(gguf.Q4K)
	model.Family = "qwen35"
	m.add("m", model)
	m.serve("2")
	m.loseReplicas()
}

// directoryOf writes files into a new directory.
func (m *mesh) directoryOf(files map[string][]byte) string {
	dir := m.TempDir()
	for name, b := range files {
		m.Check(os.WriteFile(filepath.Join(dir, name), b, 0o600))
	}
	return dir
}

// Slow: It serves a model on a mesh of processes.
func TestAdaptersShareAReplicaAndKeepTheirAnswers(t *testing.T) {
	t.Parallel()
	m := newMesh(t, 1)
	base, names := m.directoryOf(modeltest.Repository(t, "llama")), []string{"base", "rslora", "patterns"}
	m.Run(gateway, "models", "add", base, "--name", "base")
	for _, name := range names[1:] {
		m.Run(gateway, "models", "add", base, "--name", name, "--adapter", m.directoryOf(modeltest.Adapter(t, name)))
	}
	m.serveWith("--tier", "gold") // Its rate differs from that of a quote.
	type reply struct {
		Choices []struct {
			Logprobs struct {
				Tokens []float64 `json:"token_logprobs"`
			}
		}
	}
	var requests sync.WaitGroup
	for _, name := range names {
		files := modeltest.Repository(t, "llama")
		if name != "base" {
			files = modeltest.Adapter(t, name)
		}
		want := modeltest.Expected(t, files)
		requests.Go(func() {
			var got reply
			body, _ := json.Marshal(map[string]any{"model": name, "prompt": want.IDs, "temperature": 0, "logprobs": 0})
			m.post("/completions", "application/json", bytes.NewReader(body), &got)
			sum := 0.0
			for _, logit := range want.Logits {
				sum += math.Exp(float64(logit - slices.Max(want.Logits)))
			}
			if len(got.Choices) != 1 || math.Abs(got.Choices[0].Logprobs.Tokens[0]+math.Log(sum)) > 1e-4 {
				t.Errorf("%s: got %v, want the logprob %v first", name, got, -math.Log(sum))
			}
		})
	}
	requests.Wait()
	if m.Logged("replica ready") != 1 {
		t.Errorf("%d replicas were started", m.Logged("replica ready"))
	}
	var listed []struct {
		Price float64 `json:"credits_per_million_tokens_now"`
		Warm  [1]struct{ Job string }
	}
	m.Decode(&listed, gateway, "models", "ls")
	if len(listed) != len(names) || listed[0].Price == 0 || len(slices.Compact(listed)) > 1 {
		t.Errorf("the models of one replica have the prices and jobs %v", listed)
	}
}
