//go:build slow

package servecmd

import (
	"bytes"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"idlemesh/gpu/model/modeltest"
)

// TestGeneratedImagesOnAMesh expects the same file from batch, from a batch that resumes, and from the playground.
//
// Slow: It serves a model on a mesh of processes.
func TestGeneratedImagesOnAMesh(t *testing.T) {
	t.Parallel()
	needBrowser(t)
	m, model := newMesh(t, 1), t.TempDir()
	files, _ := modeltest.ImageModel(t)
	for name, data := range files {
		m.Check(os.WriteFile(filepath.Join(model, name), data, 0o600))
	}
	if shown := m.Run(gateway, "models", "add", model, "--name", "m"); !strings.Contains(shown, "1 to 3, 40") {
		t.Errorf("models add does not show the steps: %s", shown)
	}
	m.serve("1")
	const prompt = "<b>a"
	prompts, folder := m.Path("prompts.txt"), m.Path("new", "pictures")
	m.Check(os.WriteFile(prompts, []byte("../blue\r\n"+prompt+"\r\n../blue\r\n"), 0o600))
	batch := func(wantSent int) {
		var got batchSummary
		m.Decode(&got, gateway, "batch", "m", prompts, folder, "--seed", "5", "--steps", "3", "--size", "5x7")
		if saved, _ := filepath.Glob(filepath.Join(folder, "*.png")); got.Sent != wantSent || len(saved) != 3 {
			t.Fatalf("got %+v and %q, want %d sent and 3 files", got, saved, wantSent)
		}
	}
	batch(3)
	circles, _ := filepath.Glob(filepath.Join(folder, "b-a-*.png"))
	want, err := os.ReadFile(circles[0])
	m.Check(err)
	m.Check(os.Remove(circles[0]))
	batch(1)
	batch(0)
	if got, _ := os.ReadFile(circles[0]); !bytes.Equal(got, want) {
		t.Error("the image that was generated again differs")
	}
	out, _ := m.Command(gateway, "batch", "m", prompts, folder, "--steps", "9").CombinedOutput()
	if !strings.Contains(string(out), "--steps: the model takes 1 to 3, 40, not 9") {
		t.Errorf("got %s", out)
	}

	m.runClient("node", "playground_generate.mjs", prompt, circles[0])

	m.Check(m.server.Stop(os.Interrupt))
	var listed []struct{ Figures []any }
	m.Decode(&listed, gateway, "models", "ls")
	if len(listed) != 1 || len(listed[0].Figures) > 0 {
		t.Errorf("an image model is listed with a speed in tokens: %v", listed)
	}
}
