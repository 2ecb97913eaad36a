package servecmd

import (
	"bytes"
	"encoding/json"
	"image"
	"image/png"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"idlemesh/gpu/model/modeltest"
)

// TestImagesOnAMesh expects the same answer about an image from the API, the playground, run and batch, and from a
// request whose replica is killed.
func TestImagesOnAMesh(t *testing.T) {
	m, model, photos := newMesh(t, 1), t.TempDir(), t.TempDir()
	for name, data := range modeltest.VisionRepository(t, "qwen3_5") {
		m.check(os.WriteFile(filepath.Join(model, name), data, 0o600))
	}
	var file bytes.Buffer
	m.check(png.Encode(&file, &image.Gray{Pix: modeltest.Pattern(20, 40).RGB, Stride: 60, Rect: image.Rect(0, 0, 60, 40)}))
	photo, results := filepath.Join(photos, "a photo.png"), filepath.Join(m.dir, "results.jsonl")
	m.check(os.WriteFile(photo, file.Bytes(), 0o600))
	m.check(os.WriteFile(filepath.Join(photos, "cut.png"), file.Bytes()[:100], 0o600))
	m.run(gateway, "models", "add", model, "--name", "m")
	m.serve("1")
	content, err := imageContent("what is this", photo)
	m.check(err)
	ask := func(tokens int, bias map[int]int, onText func(string)) string {
		a, err := m.Chat(t.Context(), map[string]any{"model": "m", "temperature": 0, "max_tokens": tokens,
			"logit_bias": bias, "messages": []map[string]any{{"role": "user", "content": content}}}, onText)
		m.check(err)
		return a.Text
	}
	want := ask(8, nil, func(string) {})

	var got completion
	m.read(&got, "run", "m", "what is this", photo, "--temperature", "0", "--max-tokens", "8")
	if got.Text != want {
		t.Errorf("run answers %q, want %q", got.Text, want)
	}
	pasted, err := m.command(gateway, "run", "m", "![]("+photo+")\n![](./none.png)", "--max-tokens", "1").CombinedOutput()
	if err != nil || !strings.Contains(string(pasted), "photo.png is not attached") {
		t.Errorf("run with a document that names images: %v: %s", err, pasted)
	}
	out, _ := m.command(gateway, "batch", "m", photos, results, "--prompt", "what is this", "--max-tokens", "8").
		CombinedOutput()
	lines, err := os.ReadFile(results)
	m.check(err)
	got = completion{}
	m.check(json.NewDecoder(bytes.NewReader(lines)).Decode(&got))
	if got.Text != want || want == "" || !strings.Contains(string(out), "cut.png: image 1: the image is truncated") {
		t.Errorf("batch writes %s, want %q: %s", lines, want, out)
	}
	browser := exec.Command("node", "testdata/clients/playground_images.mjs", photo, "what is this", want)
	browser.Env = append(os.Environ(), "OPENAI_BASE_URL="+m.URL, "OPENAI_API_KEY="+m.Key)
	if out, err := browser.CombinedOutput(); err != nil {
		t.Errorf("the playground: %v: %s", err, out)
	}

	m.providers = append(m.providers, nil)
	m.startProvider(1)
	endless, kill := map[int]int{1: -100}, sync.OnceFunc(func() { stop(m.providers[0], os.Kill) })
	want = ask(400, endless, func(string) {})
	if moved := ask(400, endless, func(string) { kill() }); moved != want || m.metric("moves_total") == 0 {
		t.Errorf("got %q, want %q from another replica", moved, want)
	}
}
