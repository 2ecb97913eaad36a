package huggingface_test

import (
	"archive/zip"
	"bytes"
	"encoding/json"
	"errors"
	"io/fs"
	"slices"
	"strings"
	"testing"

	"idlemesh/gpu/model/gguf"
	"idlemesh/gpu/model/llm"
	"idlemesh/gpu/model/modeltest"
)

// An edit is a config.json with one key changed, removed or added, and the first logits that transformers computes
// with it. See testdata/edits.py.
type edit struct {
	Path   []string
	Config json.RawMessage
	Logits []float32
}

// explains reports whether an error is a refusal that tells the user about the edited key.
func (e edit) explains(err error) bool {
	if errors.Is(err, llm.ErrFull) { // These keys can make the context shorter than the prompt.
		return e.Path[0] == "max_position_embeddings" || e.Path[0] == "sliding_window"
	}
	return errors.Is(err, gguf.ErrFormat) &&
		slices.ContainsFunc(e.Path, func(key string) bool { return strings.Contains(err.Error(), key) })
}

func TestKeysOfLlamaAreHonouredOrRefusedByName(t *testing.T) { checkEditedKeys(t, "llama") }

func checkEditedKeys(t *testing.T, families ...string) {
	recorded, err := zip.OpenReader("testdata/edits.zip")
	if err != nil {
		t.Fatal(err)
	}
	defer recorded.Close()
	for _, family := range families {
		if slices.Contains(families, family+"_text") { // That model has the same text_config.
			continue
		}
		t.Run(family, func(t *testing.T) {
			lines, err := fs.ReadFile(recorded, family+".jsonl")
			if err != nil {
				t.Fatal(err)
			}
			files, honoured, refused := modeltest.Repository(t, family), 0, 0
			ids := modeltest.Expected(t, files).IDs
			for line := range bytes.Lines(lines) {
				var e edit
				if err := json.Unmarshal(line, &e); err != nil {
					t.Fatal(err)
				}
				files["config.json"] = e.Config
				switch got, err := logitsAfter(t, files, ids); {
				case err == nil && modeltest.MaxDifference(got[:len(e.Logits)], e.Logits) < 1e-4:
					honoured++
				case e.explains(err):
					refused++
				default:
					t.Errorf("%s: %v: logits %.4f for %s", e.Path, err, got[:min(len(got), len(e.Logits))], line)
				}
			}
			t.Logf("%d honoured, %d refused", honoured, refused)
			if honoured <= 3*refused {
				t.Error("too many edits are refused")
			}
		})
	}
}

// logitsAfter converts a repository and runs it. The context is that of the tokens, because it selects LongRoPE's
// factors.
func logitsAfter(t *testing.T, files map[string][]byte, ids []int32) ([]float32, error) {
	b, err := modeltest.TryConvert(files)
	if err != nil {
		return nil, err
	}
	m, err := llm.LoadInput(modeltest.NewDevice(t, b), "model", section(b), len(ids))
	if err == nil {
		_, err = m.Next(ids, llm.SamplingParams{})
	}
	if err != nil {
		return nil, err
	}
	return m.Logits()
}
