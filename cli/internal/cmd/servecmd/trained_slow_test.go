//go:build slow

package servecmd

import (
	"bufio"
	"bytes"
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
	"syscall"
	"testing"

	"idlemesh/cli/internal/proctest"
	"idlemesh/cli/internal/serving/catalogue"
	"idlemesh/gpu/model/llm"
	"idlemesh/gpu/model/modeltest"
)

var mixes = flag.String("mixes", "q4_k_m", "comma-separated `quantisations` whose perplexity is checked")

const (
	smolLM      = "hf:" + proctest.SmolLMRepository
	question    = "What is the capital of France?"
	greedyReply = "The capital of France is Paris."
)

// TestTrainedModel downloads a real model and takes it through generate, finetune and serve.
//
// Slow: It downloads and runs published models.
func TestTrainedModel(t *testing.T) {
	proctest.NeedModels(t, proctest.SmolLMRepository)
	m := newMesh(t, 1)
	m.Timeout = proctest.ModelTimeout
	add := func(mix string) (path string) {
		var e catalogue.Entry
		m.Decode(&e, gateway, "models", "add", smolLM, "--quantize", mix, "--name", "m")
		return e.Files[0].Path
	}
	files := map[string]string{}
	for mix := range strings.SplitSeq(*mixes, ",") {
		files[mix] = add(mix)
	}
	m.checkPerplexities(files)
	base := add("q8_0")
	if got := m.Run(gateway, "submit", "generate", "--input", "model="+base, "--",
		"-chat", "-temperature", "0", "-prompt", question); got != greedyReply {
		t.Errorf("generate replies %q", got)
	}
	m.serve("1")
	m.checkReply(question, greedyReply)
	m.Check(m.server.Stop(os.Interrupt))

	adapter, whole := m.finetune(base, 0)
	preempted, last := m.finetune(base, 5)
	if !bytes.Equal(m.readFile(preempted), m.readFile(adapter)) {
		t.Error("five preemptions change the adapter")
	}
	if last.Attempt < whole.Attempt+5 || last.Usage.FLOP > whole.Usage.FLOP/4*3 {
		t.Errorf("the task did not resume five times: its last lease is %+v, and a whole run %+v", last, whole)
	}
	m.Run(gateway, "models", "add", base, "--adapter", adapter, "--name", "m")
	m.serve("1")
	m.checkReply("Who earns?", "The provider earns.")
}

func (m *mesh) readFile(path string) []byte {
	b, err := os.ReadFile(path)
	m.Check(err)
	return b
}

func (m *mesh) checkReply(prompt, want string) {
	var got strings.Builder
	_, err := m.Chat(m.Context(), map[string]any{
		"model": "m", "temperature": 0, "messages": []map[string]string{{"role": "user", "content": prompt}},
	}, func(piece string) { got.WriteString(piece) })
	if err != nil || got.String() != want {
		m.Errorf("serve replies %q to %q, want %q; %v", &got, prompt, want, err)
	}
}

// A receipt describes the lease that finished a task.
type receipt struct {
	Attempt int
	Usage   struct{ FLOP uint64 }
}

// finetune trains an adapter and returns its path. It shuts the provider down and restarts it up to five times, each
// after another validation.
func (m *mesh) finetune(model string, preemptions int) (adapter string, last receipt) {
	answers := proctest.Source(m, "cli/internal/cmd/servecmd/testdata/models/answers.jsonl")
	out := m.Path(fmt.Sprint("tuned", preemptions))
	cmd := m.Command(gateway, "submit", "finetune", "--input", "model="+model, "--input", "data="+answers,
		"--input", "validation="+answers, "--retries", "10", "--output-dir", out, "-o", "json",
		"--", "-steps", "19", "-batch", "1", "-rate", "0.003")
	var stdout bytes.Buffer
	cmd.Stdout = &stdout
	stderr, err := cmd.StderrPipe()
	m.Check(err)
	m.Check(cmd.Start())
	m.Cleanup(func() { cmd.Process.Kill() })
	for lines := bufio.NewScanner(stderr); lines.Scan(); {
		m.Log(lines.Text())
		if preemptions > 0 && strings.HasPrefix(lines.Text(), fmt.Sprintf("step %d:", 18-3*preemptions)) {
			m.Check(m.Node(provider(0)).Stop(syscall.SIGTERM))
			m.startProvider(0)
			preemptions--
		}
	}
	m.Check(cmd.Wait())
	m.Check(json.Unmarshal(stdout.Bytes(), &struct{ Receipt *receipt }{&last}))
	m.Logf("last lease: %+v", last)
	return filepath.Join(out, "adapter.safetensors"), last
}

// checkPerplexities compares with other programs on the start of Newton's Opticks, which comes with Go. The figure of
// llama-quantize is that of llama.cpp on a file that it quantised itself.
func (m *mesh) checkPerplexities(files map[string]string) {
	root, err := exec.Command("go", "env", "GOROOT").Output()
	m.Check(err)
	text := m.readFile(filepath.Join(strings.TrimSpace(string(root)), "src/testdata/Isaac.Newton-Opticks.txt"))[:20000]
	var references map[string]map[string]float64
	m.Check(json.Unmarshal(m.readFile("testdata/models/perplexity.json"), &references))
	for mix, path := range files {
		got := m.perplexity(m.readFile(path), string(text))
		if len(references[mix]) == 0 {
			m.Errorf("%s has no reference", mix)
		}
		for program, want := range references[mix] {
			tolerance := 0.005
			if program == "llama-quantize" {
				tolerance = 0.01
			}
			m.Logf("%s: perplexity %.4f, %s %.4f (%+.3f %%)", mix, got, program, want, 100*(got/want-1))
			if !(math.Abs(got/want-1) <= tolerance) {
				m.Errorf("want at most %v %%", 100*tolerance)
			}
		}
	}
}

// perplexity scores the second half of each of eight chunks with the engine of serve, as llama-perplexity does.
func (m *mesh) perplexity(model []byte, text string) float64 {
	const context, chunks, half, rows = 512, 8, 256, 51
	b, err := llm.OpenBatch(modeltest.NewDevice(m, model), "model", func(string) (*io.SectionReader, error) {
		return io.NewSectionReader(bytes.NewReader(model), 0, int64(len(model))), nil
	}, llm.BatchLimits{Texts: rows, Context: context, Cache: context})
	m.Check(err)
	pages := make([]int32, llm.Pages(context))
	for i := range pages {
		pages[i] = int32(i)
	}
	sum := 0.0
	for tokens := range slices.Chunk(b.Tokenizer.Encode(text)[:context*chunks], context) {
		b.Forward([]llm.Chunk{{Tokens: tokens[:half], Pages: pages}}, true)
		for first := half; first < context-1; first += rows {
			var pass []llm.Chunk // A chunk yields the logits of its last token only, so each has a single token.
			for i := first; i < first+rows; i++ {
				pass = append(pass, llm.Chunk{Tokens: tokens[i : i+1], Position: i, Pages: pages, Last: true})
			}
			b.Forward(pass, true)
			for row := range rows {
				_, logprobs := b.Logprobs(row, tokens[first+row+1], 0)
				sum -= float64(logprobs[0])
			}
		}
	}
	m.Check(b.Err)
	return math.Exp(sum / (chunks * (half - 1)))
}
