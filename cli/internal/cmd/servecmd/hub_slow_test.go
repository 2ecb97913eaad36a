//go:build slow

package servecmd

import (
	"bytes"
	"crypto/sha256"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"idlemesh/cli/internal/proctest"
	"idlemesh/gpu/model/gguf"
)

// Slow: It starts a node, which compiles the chat module.
func TestGatewayFetchesAModelThatWasAddedFromTheHub(t *testing.T) {
	m, commit := proctest.New(t), strings.Repeat("c", 40)
	var file bytes.Buffer
	m.Check(small(gguf.F32).Write(&file))
	var anonymous atomic.Int32
	hub := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch path := r.URL.Path; {
		case strings.HasSuffix(path, "/resolve/"+commit+"/m.gguf"):
			if r.Header.Get("Authorization") == "" {
				anonymous.Add(1)
			}
			http.ServeContent(w, r, "", time.Time{}, bytes.NewReader(file.Bytes()))
		case strings.Contains(path, "/tree/"):
			fmt.Fprintf(w, `[{"path":"m.gguf","size":%d,"lfs":{"oid":"%x"}}]`, file.Len(), sha256.Sum256(file.Bytes()))
		default:
			fmt.Fprintf(w, `{"sha":%q,"gated":false,"private":%t}`, commit, strings.HasSuffix(path, "private"))
		}
	}))
	defer hub.Close()
	m.AddEnv(gateway, "IDLEMESH_HUB=", "HF_ENDPOINT="+hub.URL, "HF_TOKEN=secret")
	for _, source := range [][]string{{"hf:o/private"}, {"hf:o/r/m.gguf", "--quantize", "q8_0"}} {
		entry := m.Run(gateway, append([]string{"models", "add", "-o", "json"}, source...)...)
		if strings.Contains(entry, commit) {
			t.Errorf("%v would be fetched", source)
		}
	}
	m.Run(gateway, "models", "add", "hf:o/r", "--name", "m")
	m.Init(gateway, "--addr", proctest.Addr(t))
	m.StartNode(gateway, "--gateway", "--keeper", "--hub", hub.URL)
	m.Fund(gateway, 100)
	m.StartCPUProvider(provider(0), "--floor", "0.0002")
	m.Run(gateway, "run", "m", "Hi", "--max-tokens", "2")
	if n := anonymous.Load(); n != 1 {
		t.Errorf("the hub got %d requests without the token, want 1", n)
	}
}
