//go:build slow

package servecmd

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"math"
	"mime/multipart"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"idlemesh/cli/internal/proctest"
	"idlemesh/cli/internal/serving/apikey"
	"idlemesh/gpu/model/gguf"
	"idlemesh/gpu/model/modeltest"
	"idlemesh/sandbox/sandboxtest"
)

// Slow: It serves a model on a mesh of processes.
func TestAPI(t *testing.T) {
	t.Parallel()
	m := newMesh(t, 2)
	m.add("m", small(gguf.Q8))
	for _, step := range []struct {
		name string
		do   func(*mesh)
	}{{"sdks", (*mesh).useSDKs}, {"crash", (*mesh).crashReplica}, {"batch", (*mesh).runBatch}} {
		t.Run(step.name, func(t *testing.T) {
			own := *m
			own.Mesh = m.With(t)
			step.do(&own)
			own.Check(own.server.Stop(os.Interrupt))
		})
	}
}

func (m *mesh) post(path, contentType string, body io.Reader, reply any) (status int) {
	q, _ := http.NewRequest("POST", m.URL+path, body)
	q.Header = http.Header{"Authorization": {"Bearer " + m.Key}, "Content-Type": {contentType}}
	r, err := http.DefaultClient.Do(q)
	m.Check(err)
	defer r.Body.Close()
	m.Check(json.NewDecoder(r.Body).Decode(reply))
	return r.StatusCode
}

// addScripted adds a model that writes the given pieces, and returns what the command says about it.
func (m *mesh) addScripted(name, template string, pieces ...string) string {
	var file bytes.Buffer
	path := filepath.Join(m.TempDir(), "scripted.gguf")
	m.Check(modeltest.WriteScripted(&file, map[string]any{"tokenizer.chat_template": template}, pieces...))
	m.Check(os.WriteFile(path, file.Bytes(), 0o600))
	out, err := m.Command(gateway, "models", "add", path, "--name", name).CombinedOutput()
	m.Check(err)
	return string(out)
}

// useSDKs runs real clients. SmolLM2 gives the answers. It is too small to reason or to choose a tool by itself, so a
// scripted model does that.
func (m *mesh) useSDKs() {
	proctest.Need(m, "node", "testdata/clients/node_modules")
	proctest.NeedPython(m, "openai", "anthropic", "langchain_openai")
	m.Timeout = proctest.ModelTimeout
	m.Run(gateway, "models", "add", proctest.SmolLM(m, "q8_0"), "--name", proctest.SmolLMRepository)
	m.addScripted(
		"agent:1b",
		"{% for m in messages %}{{ m.content }}{% endfor %}{{ '<think>' if enable_thinking is false }}"+
			"{{ '</think>' if enable_thinking is false }}",
		"<think>",
		"I need the weather.",
		"</think>",
		"Checking.",
		"<tool_call>",
		`{"name": "weather", "arguments": {"city":`,
		` "Oslo"}}`,
		"</tool_call>",
	)
	if said := m.addScripted("broken", "{% if x %}"); !strings.Contains(said, "every chat will fail") {
		m.Errorf("adding a broken template: %s", said)
	}
	m.serveWith("--http-origin", "http://localhost:5173")
	m.runClient("python3", "sdks.py")
	m.runClient("node", "sdks.mjs")
	for _, name := range []string{proctest.SmolLMRepository, "agent:1b", "broken"} {
		m.Run(gateway, "models", "rm", name)
	}
}

// crashReplica sends a request that makes the module exit, while eight others are being answered.
func (m *mesh) crashReplica() {
	module := m.WriteFile("crash.wasm", sandboxtest.Build(m, "./testdata/crash"))
	m.serveWith("--module", module, "--min-replicas", "2")
	m.await(m.URL+"/models/m", `"replicas":2`)
	var begun, done sync.WaitGroup
	for i := range 8 {
		begun.Add(1)
		done.Go(func() {
			begin := sync.OnceFunc(begun.Done)
			defer begin()
			m.ask(i, 600, func(string) { begin() })
		})
	}
	begun.Wait()
	var reply struct{ Error struct{ Code string } }
	status := m.post("/completions", "application/json", strings.NewReader(`{"model":"m","prompt":"poison"}`), &reply)
	done.Wait()
	if crashes := m.Logged("replica stopped") - m.Logged("no longer needed"); status != 400 ||
		reply.Error.Code != "replica_crashed" || crashes != 1 || m.metric("moves_total") == 0 {
		m.Errorf("got %d %s after %d crashes and %g moves", status, reply.Error.Code, crashes, m.metric("moves_total"))
	}
}

type batchView struct {
	ID, Status string
	Output     string                  `json:"output_file_id"`
	Counts     struct{ Completed int } `json:"request_counts"`
	Usage      struct {
		Cost     float64
		OnDemand float64 `json:"estimated_on_demand_cost"`
	}
}

const batchRequests, batchTokens = 1000, 24

func (m *mesh) createBatch() (b batchView) {
	var body bytes.Buffer
	form := multipart.NewWriter(&body)
	m.Check(form.WriteField("purpose", "batch"))
	file, err := form.CreateFormFile("file", "requests.jsonl")
	m.Check(err)
	for i := range batchRequests { // These are the requests that mesh.ask sends.
		fmt.Fprintf(
			file,
			`{"custom_id":"%d","method":"POST","url":"/v1/chat/completions","body":{"model":"m","seed":%[1]d,`+
				`"max_tokens":%d,"logit_bias":{"1":-100,"2":-100},"messages":[{"role":"user","content":"Hi"}]}}`+"\n",
			i,
			batchTokens,
		)
	}
	m.Check(form.Close())
	m.post("/files", form.FormDataContentType(), &body, &b)
	m.post("/batches", "application/json", strings.NewReader(
		`{"input_file_id":"`+b.ID+`","endpoint":"/v1/chat/completions","completion_window":"24h"}`), &b)
	return b
}

// runBatch has the owners of both nodes take their devices back five times during a batch, and kills the server once.
func (m *mesh) runBatch() {
	onDemandKey, flags := m.Key, []string{"--tier", "gold", "--max-replicas", "1"}
	m.Key = m.Run(gateway, "key", "api", "new", "night", "-o", "name")
	m.serveWith(flags...)
	b, began := m.createBatch(), time.Now()
	progress := func(n int) func() bool {
		return func() bool {
			m.Check(json.Unmarshal([]byte(m.get(m.URL+"/batches/"+b.ID)), &b))
			return b.Counts.Completed >= n && n < batchRequests || b.Status != "in_progress"
		}
	}
	for round := range 6 {
		m.Until("progress", progress(b.Counts.Completed+60))
		if b.Status != "in_progress" {
			m.Fatalf("the batch ended before disruption %d: %+v", round, b)
		}
		if jobs := m.Run(gateway, "job", "list", "-o", "json"); strings.Contains(jobs, `"gold"`) {
			m.Errorf("the batch has a gold replica: %s", jobs)
		}
		if round == 3 {
			m.server.Stop(os.Kill)
			m.serveWith(flags...)
			continue
		}
		losses := m.Logged("reclaimed by its owner")
		m.Run(provider(0), "node", "pause")
		m.Run(provider(1), "node", "pause")
		m.Until("the preemption", func() bool { return m.Logged("reclaimed by its owner") > losses })
		progress(0)()
		m.Run(provider(0), "node", "resume")
		m.Run(provider(1), "node", "resume")
	}
	m.Until("the end", progress(batchRequests))
	m.Logf("%+v after %v", b, time.Since(began).Round(time.Second))
	m.checkBatch(b, onDemandKey)
}

// checkBatch compares a batch's results with its bill, and some of them with the same requests on demand.
func (m *mesh) checkBatch(b batchView, onDemandKey string) {
	results := m.get(m.URL + "/files/" + b.Output + "/content")
	keys := apikey.In(m.Path(gateway))
	key, err := keys.Check(m.Key)
	m.Check(err)
	spent, err := keys.Spent(key)
	m.Check(err)
	m.Key = onDemandKey
	n, sum, onDemand := 0, 0.0, 0.0
	for line := range strings.Lines(results) {
		var r struct {
			CustomID string `json:"custom_id"`
			Response struct {
				Body struct {
					Choices []struct{ Message struct{ Content string } }
					Usage   struct{ Cost float64 }
				}
			}
		}
		m.Check(json.Unmarshal([]byte(line), &r))
		if r.CustomID != fmt.Sprint(n) {
			m.Fatalf("result %d is %s", n, line)
		}
		if n%20 == 0 {
			a := m.ask(n, batchTokens, func(string) {})
			onDemand += 20 * a.Usage.Cost
			if a.Text != r.Response.Body.Choices[0].Message.Content {
				m.Errorf("result %d is %s, want the text %q", n, line, a.Text)
			}
		}
		n, sum = n+1, sum+r.Response.Body.Usage.Cost
	}
	m.Logf("the batch cost %.3g; on demand, it is estimated at %.3g and measured at %.3g from every 20th request",
		b.Usage.Cost, b.Usage.OnDemand, onDemand)
	if n != batchRequests || sum == 0 || math.Abs(sum-b.Usage.Cost) > 1e-13 || spent.Credits() != b.Usage.Cost {
		m.Errorf("%d results cost %g, the batch reports %g, and the key paid %g", n, sum, b.Usage.Cost, spent.Credits())
	}
}
