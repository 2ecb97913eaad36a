package servecmd

import (
	"bufio"
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"idlemesh/gpu/model/gguf"
	"idlemesh/gpu/model/modeltest"
	"idlemesh/mesh/serving/openai"
)

// A mesh runs a gateway and providers as processes of the binary in IDLEMESH_MESHCTL. The server uses the gateway's
// home.
type mesh struct {
	testing.TB
	openai.Client
	dir, join string
	providers []*exec.Cmd
	server    *exec.Cmd
}

const gateway = -1 // index of the gateway's home; providers count from 0

func newMesh(t testing.TB, providers int) *mesh {
	if os.Getenv("IDLEMESH_MESHCTL") == "" {
		t.Skip("requires IDLEMESH_MESHCTL: see .ci/serve")
	}
	m := &mesh{TB: t, dir: t.TempDir(), providers: make([]*exec.Cmd, providers)}
	t.Cleanup(func() {
		log, _ := os.ReadFile(filepath.Join(m.dir, "log"))
		if t.Failed() {
			t.Logf("%s", log[max(0, len(log)-8000):])
		}
	})
	m.run(gateway, "mesh", "init", "--addr", freeAddr())
	web := freeAddr()
	m.start(m.command(gateway, "node", "run", "--gateway", "--keeper", "--http", web))
	m.await("http://"+web+"/readyz", "ok")
	m.await("http://"+web+"/metrics", "idlemesh_mesh_connections")
	var shown struct{ Join string }
	m.read(&shown, "mesh", "show")
	m.join = shown.Join
	m.run(gateway, "account", "deposit", m.run(gateway, "key", "show", "-o", "name"), "100", "--external", "test")
	for i := range providers {
		m.startProvider(i)
	}
	m.Key = m.run(gateway, "key", "api", "new", "all", "-o", "name")
	return m
}

// freeAddr returns an unused address below the ephemeral port range.
func freeAddr() string {
	for {
		if l, err := net.Listen("tcp", fmt.Sprint("127.0.0.1:", 10_000+rand.IntN(10_000))); err == nil {
			l.Close()
			return l.Addr().String()
		}
	}
}

func (m *mesh) check(err error) {
	m.Helper()
	if err != nil {
		m.Fatal(err)
	}
}

func (m *mesh) command(home int, args ...string) *exec.Cmd {
	return exec.Command(os.Getenv("IDLEMESH_MESHCTL"),
		append([]string{"--home", filepath.Join(m.dir, fmt.Sprint("home", home))}, args...)...)
}

func (m *mesh) run(home int, args ...string) string {
	m.Helper()
	cmd := m.command(home, args...)
	cmd.Stderr = new(bytes.Buffer)
	out, err := cmd.Output()
	if err != nil {
		m.Fatalf("%q: %v: %s", args, err, cmd.Stderr)
	}
	return strings.TrimSpace(string(out))
}

func (m *mesh) read(v any, args ...string) {
	m.check(json.Unmarshal([]byte(m.run(gateway, append(args, "-o", "json")...)), v))
}

func (m *mesh) start(cmd *exec.Cmd) *exec.Cmd {
	log, err := os.OpenFile(filepath.Join(m.dir, "log"), os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600)
	m.check(err)
	defer log.Close()
	cmd.Stderr = log
	m.check(cmd.Start())
	m.Cleanup(func() { stop(cmd, os.Kill) })
	return cmd
}

func stop(cmd *exec.Cmd, by os.Signal) error {
	cmd.Process.Signal(by)
	return cmd.Wait()
}

// startProvider starts a provider that takes snapshots early. With the default, a fast machine would end a short
// fine-tune's leases before their first snapshot.
func (m *mesh) startProvider(i int) {
	m.providers[i] = m.start(m.command(i, "node", "run", "--join", m.join, "--device", "cpu", "--cpu-memory",
		"4GiB", "--slots", "4", "--floor", "0.0002", "--snapshot-every", "8s"))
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
	f, err := os.CreateTemp(m.dir, "*.gguf")
	m.check(err)
	m.check(model.Write(f))
	m.check(f.Close())
	m.run(gateway, "models", "add", f.Name(), "--name", name, "--batch", "20")
	return f.Name()
}

func (m *mesh) serve(replicas string) {
	cmd := m.command(gateway, "serve", "--http", "0", "--http-host", "mesh.test", "-o", "name", "--min-replicas",
		replicas, "--max-replicas", replicas)
	out, err := cmd.StdoutPipe()
	m.check(err)
	m.server = m.start(cmd)
	url, err := bufio.NewReader(out).ReadString('\n')
	m.check(err)
	m.URL = strings.TrimSpace(url)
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
	for began := time.Now(); !strings.Contains(m.get(url), text); time.Sleep(20 * time.Millisecond) {
		if time.Since(began) > 2*time.Minute {
			m.Fatalf("%s never contained %s", url, text)
		}
	}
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
