//go:build slow

package servecmd

import (
	"bytes"
	"encoding/json"
	"image"
	"image/png"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"idlemesh/gpu/model/modeltest"
)

// TestImagesOnAMesh expects the same answer about an image from the API, the playground, run and batch, and from a
// request whose replica is killed.
//
// Slow: It serves a model on a mesh of processes.
func TestImagesOnAMesh(t *testing.T) {
	t.Parallel()
	needBrowser(t)
	m, model, photos := newMesh(t, 1), t.TempDir(), t.TempDir()
	for name, data := range modeltest.VisionRepository(t, "qwen3_5") {
		m.Check(os.WriteFile(filepath.Join(model, name), data, 0o600))
	}
	var file bytes.Buffer
	m.Check(png.Encode(&file, &image.Gray{Pix: modeltest.Pattern(20, 40).RGB, Stride: 60, Rect: image.Rect(0, 0, 60, 40)}))
	photo, results := filepath.Join(photos, "a photo.png"), m.Path("results.jsonl")
	m.Check(os.WriteFile(photo, file.Bytes(), 0o600))
	m.Check(os.WriteFile(filepath.Join(photos, "cut.png"), file.Bytes()[:100], 0o600))
	m.Run(gateway, "models", "add", model, "--name", "m")
	m.serve("1")
	content, err := imageContent("what is this", photo)
	m.Check(err)
	ask := func(tokens int, bias map[int]int, onText func(string)) string {
		a, err := m.Chat(t.Context(), map[string]any{"model": "m", "temperature": 0, "max_tokens": tokens,
			"logit_bias": bias, "messages": []map[string]any{{"role": "user", "content": content}}}, onText)
		m.Check(err)
		return a.Text
	}
	want := ask(8, nil, func(string) {})

	var got completion
	m.Decode(&got, gateway, "run", "m", "what is this", photo, "--temperature", "0", "--max-tokens", "8")
	if got.Text != want {
		t.Errorf("run answers %q, want %q", got.Text, want)
	}
	pasted, err := m.Command(gateway, "run", "m", "![]("+photo+")\n![](./none.png)", "--max-tokens", "1").CombinedOutput()
	if err != nil || !strings.Contains(string(pasted), "photo.png is not attached") {
		t.Errorf("run with a document that names images: %v: %s", err, pasted)
	}
	out, _ := m.Command(gateway, "batch", "m", photos, results, "--prompt", "what is this", "--max-tokens", "8").
		CombinedOutput()
	lines, err := os.ReadFile(results)
	m.Check(err)
	got = completion{}
	m.Check(json.NewDecoder(bytes.NewReader(lines)).Decode(&got))
	if got.Text != want || want == "" || !strings.Contains(string(out), "cut.png: image 1: the image is truncated") {
		t.Errorf("batch writes %s, want %q: %s", lines, want, out)
	}
	m.runClient("node", "playground_images.mjs", photo, "what is this", want)

	m.startProvider(1)
	endless, kill := map[int]int{1: -100}, sync.OnceFunc(func() { m.Node(provider(0)).Stop(os.Kill) })
	want = ask(400, endless, func(string) {})
	if moved := ask(400, endless, func(string) { kill() }); moved != want || m.metric("moves_total") == 0 {
		t.Errorf("got %q, want %q from another replica", moved, want)
	}
}
