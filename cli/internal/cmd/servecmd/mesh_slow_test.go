//go:build slow

package servecmd

import (
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"

	"idlemesh/cli/internal/proctest"
	"idlemesh/cli/internal/serving/openai"
	"idlemesh/gpu/model/gguf"
	"idlemesh/gpu/model/modeltest"
)

func TestMain(m *testing.M) { proctest.Main(m, nil) }

// A mesh has a gateway, providers, a server in the gateway's home, and a client of that server.
type mesh struct {
	*proctest.Mesh
	openai.Client
	server *proctest.Process
}

const gateway = proctest.Gateway

// provider names the party of a provider. They count from 0.
func provider(i int) string { return fmt.Sprint("provider", i) }

func newMesh(t testing.TB, providers int) *mesh {
	m := &mesh{Mesh: proctest.New(t)}
	m.Init(gateway, "--addr", proctest.Addr(t))
	web := proctest.Addr(t)
	m.StartNode(gateway, "--gateway", "--keeper", "--http", web)
	m.await("http://"+web+"/readyz", "ok")
	m.await("http://"+web+"/metrics", "idlemesh_mesh_connections")
	m.Fund(gateway, 100)
	for i := range providers {
		m.startProvider(i)
	}
	m.Key = m.Run(gateway, "key", "api", "new", "all", "-o", "name")
	return m
}

// needBrowser skips the test unless Chromium is installed, and npm install has run in testdata/clients.
func needBrowser(t testing.TB) { proctest.Need(t, "node", "chromium", "testdata/clients/node_modules") }

// client returns the command of a program in testdata/clients, whose environment points the SDKs at the server.
func (m *mesh) client(interpreter string, args ...string) *exec.Cmd {
	cmd := m.Tool(interpreter, args...)
	cmd.Dir = "testdata/clients"
	cmd.Env = append(cmd.Env, "OPENAI_BASE_URL="+m.URL, "OPENAI_API_KEY="+m.Key,
		"ANTHROPIC_BASE_URL="+strings.TrimSuffix(m.URL, "/v1"), "ANTHROPIC_API_KEY="+m.Key,
		"IDLEMESH_MESHCTL="+m.Program)
	return cmd
}

func (m *mesh) runClient(interpreter string, args ...string) {
	m.Helper()
	m.Logf("%s:\n%s", args[0], m.MustExec(m.client(interpreter, args...)).Stdout)
}

// startProvider starts a provider that takes snapshots early. With the default, a fast machine would end a short
// fine-tune's leases before their first snapshot.
func (m *mesh) startProvider(i int) {
	m.StartCPUProvider(provider(i), "--cpu-memory", "4GiB", "--slots", "4", "--floor", "0.0002",
		"--snapshot-every", "8s")
}

func small(typ gguf.Type) modeltest.Model {
	m := modeltest.Small("llama", typ)
	m.Values = map[string]any{
		"tokenizer.chat_template": "{% if tools %}{{ tools | tojson }}{% endif %}" +
			"{% for m in messages %}{{ m.content }};{% endfor %}",
	}
	return m
}

func (m *mesh) add(name string, model modeltest.Model) (path string) {
	f, err := os.CreateTemp(m.Dir, "*.gguf")
	m.Check(err)
	m.Check(model.Write(f))
	m.Check(f.Close())
	m.Run(gateway, "models", "add", f.Name(), "--name", name, "--batch", "20")
	return f.Name()
}

// serveWith starts the server with default flags, apart from the given ones.
func (m *mesh) serveWith(flags ...string) { m.server, m.URL = m.Serve(gateway, flags...) }

func (m *mesh) serve(replicas string) {
	m.serveWith("--http-host", "mesh.test", "--min-replicas", replicas, "--max-replicas", replicas)
	m.await(m.URL+"/models/m", `"replicas":`+replicas)
}

func (m *mesh) get(url string) string {
	q, _ := http.NewRequest("GET", url, nil)
	q.Header.Set("Authorization", "Bearer "+m.Key)
	r, err := http.DefaultClient.Do(q)
	if err != nil {
		return ""
	}
	defer r.Body.Close()
	b, _ := io.ReadAll(r.Body)
	return string(b)
}

func (m *mesh) await(url, text string) {
	m.Helper()
	m.AwaitMatch(regexp.QuoteMeta(text), func() string { return m.get(url) })
}

// ask requests a completion of exactly the given number of tokens.
func (m *mesh) ask(seed, tokens int, onToken func(string)) openai.Answer {
	a, err := m.Chat(m.Context(),
		map[string]any{"model": "m", "seed": seed, "max_tokens": tokens, "logit_bias": map[int]int{1: -100, 2: -100},
			"messages": []map[string]string{{"role": "user", "content": "Hi"}}}, onToken)
	if err != nil || a.Usage.Completion != tokens {
		m.Errorf("got %d tokens, want %d: %v", a.Usage.Completion, tokens, err)
	}
	return a
}
