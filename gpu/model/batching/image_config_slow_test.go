//go:build slow && !race

package batching

import (
	"archive/zip"
	"bytes"
	"encoding/json"
	"errors"
	"io/fs"
	"path"
	"slices"
	"strings"
	"testing"

	"idlemesh/gpu/model/modeltest"
)

// A towerEdit is a file of settings with one key changed or removed, and some of the logits that transformers computes
// with it. See testdata/tower_edits.py.
type towerEdit struct {
	File   string
	Path   []string
	Config json.RawMessage
	Logits []float32
}

func (c *visionCase) logitsWith(edit towerEdit) ([]float32, error) {
	files := modeltest.VisionRepository(c, path.Base(c.Name()))
	files[edit.File] = edit.Config
	if err := c.convert(files); err != nil {
		return nil, err
	}
	e, r := c.engine(), c.request()
	r.MaxTokens, e.Speculation.Off = 1, true
	if got := c.run(e, r)[0]; len(got.tokens) == 0 {
		return nil, errors.New(string(got.last.Text))
	}
	logits, err := e.model.Logits()
	c.check(err)
	return logits[specialTokens:][:len(edit.Logits)], nil
}

// Slow: It converts and runs about 450 models.
func TestEveryImageKeyIsHonouredOrRefusedByName(t *testing.T) {
	recorded, err := zip.OpenReader("testdata/tower_edits.zip")
	if err != nil {
		t.Fatal(err)
	}
	defer recorded.Close()
	eachTower(t, func(c *visionCase) {
		lines, err := fs.ReadFile(recorded, path.Base(c.Name())+".jsonl")
		c.check(err)
		var honoured, refused int
		for line := range bytes.Lines(lines) {
			var e towerEdit
			c.check(json.Unmarshal(line, &e))
			switch got, err := c.logitsWith(e); {
			case err == nil && modeltest.MaxDifference(got, e.Logits) < 1e-4:
				honoured++
			case err != nil && slices.ContainsFunc(e.Path, func(key string) bool { return strings.Contains(err.Error(), key) }):
				refused++
			default:
				c.Errorf("%s: %v: logits %.4f for %s", e.Path, err, got, line)
			}
		}
		c.Logf("%d honoured, %d refused", honoured, refused)
		if honoured <= 2*refused {
			c.Error("too many edits are refused")
		}
	})
}
