package servecmd

import (
	"bytes"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"testing/fstest"

	"idlemesh/gpu/model/modeltest"
	"idlemesh/mesh/serving/catalogue"
)

// TestGeneratedImagesOnAMesh expects the same file from batch, from a batch that resumes, and from the playground.
func TestGeneratedImagesOnAMesh(t *testing.T) {
	m, model := newMesh(t, 1), t.TempDir()
	files, _ := modeltest.ImageModel(t)
	for name, data := range files {
		m.check(os.WriteFile(filepath.Join(model, name), data, 0o600))
	}
	if shown := m.run(gateway, "models", "add", model, "--name", "m"); !strings.Contains(shown, "1 to 3, 40") {
		t.Errorf("models add does not show the steps: %s", shown)
	}
	m.serve("1")
	const prompt = "a <b>red</b> circle"
	prompts, folder := filepath.Join(m.dir, "prompts.txt"), filepath.Join(m.dir, "new", "pictures")
	m.check(os.WriteFile(prompts, []byte("../blue\r\n"+prompt+"\r\n../blue\r\n"), 0o600))
	batch := func(wantSent int) {
		var got batchSummary
		m.read(&got, "batch", "m", prompts, folder, "--seed", "5", "--steps", "3", "--size", "5x7")
		if saved, _ := filepath.Glob(filepath.Join(folder, "*.png")); got.Sent != wantSent || len(saved) != 3 {
			t.Fatalf("got %+v and %q, want %d sent and 3 files", got, saved, wantSent)
		}
	}
	batch(3)
	circles, _ := filepath.Glob(filepath.Join(folder, "a-b-red-b-circle-*.png"))
	want, err := os.ReadFile(circles[0])
	m.check(err)
	m.check(os.Remove(circles[0]))
	batch(1)
	batch(0)
	if got, _ := os.ReadFile(circles[0]); !bytes.Equal(got, want) {
		t.Error("the image that was generated again differs")
	}
	out, _ := m.command(gateway, "batch", "m", prompts, folder, "--steps", "9").CombinedOutput()
	if !strings.Contains(string(out), "--steps: the model takes 1 to 3, 40, not 9") {
		t.Errorf("got %s", out)
	}

	browser := exec.Command("node", "testdata/clients/playground_generate.mjs", prompt, circles[0])
	browser.Env = append(os.Environ(), "OPENAI_BASE_URL="+m.URL, "OPENAI_API_KEY="+m.Key)
	if out, err := browser.CombinedOutput(); err != nil {
		t.Errorf("the playground: %v: %s", err, out)
	}
}

func TestDiffusersPipelineGetsTheCommandThatExportsIt(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "it's")
	if err := os.CopyFS(dir, fstest.MapFS{"model_index.json": {}}); err != nil {
		t.Fatal(err)
	}
	if _, _, _, err := catalogue.LocatePipeline(dir); err != catalogue.ErrNotExported {
		t.Errorf("got %v", err)
	}
	for source, want := range map[string]string{
		"hf:stabilityai/sdxl-turbo": ` 'stabilityai/sdxl-turbo' sdxl-turbo-export && meshctl models add sdxl-turbo-export`,
		"it's":                      ` 'it'\''s' it-s-export && `,
	} {
		if got := exportCommand(source); !strings.Contains(got, want) {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}
