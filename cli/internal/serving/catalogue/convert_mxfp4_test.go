package catalogue_test

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"

	"idlemesh/cli/internal/serving/catalogue"
	"idlemesh/gpu/model/gguf"
	"idlemesh/gpu/model/llm"
	"idlemesh/gpu/model/modeltest"
)

func TestMXFP4NeedsNoConversion(t *testing.T) {
	var file bytes.Buffer
	if err := modeltest.Small("llama", gguf.MXFP4).Write(&file); err != nil {
		t.Fatal(err)
	}
	source := filepath.Join(t.TempDir(), "model.gguf")
	if err := os.WriteFile(source, file.Bytes(), 0o600); err != nil {
		t.Fatal(err)
	}
	c, silent := catalogue.Catalogue{Home: t.TempDir()}, func(string, int64, int64) {}
	path, err := c.Convert(t.Context(), source, "", silent)
	if err != nil {
		t.Fatal(err)
	}
	e, err := catalogue.Describe(t.Context(), path, llm.BatchLimits{Texts: 1, Context: 16, Cache: 16}, silent)
	if err != nil || e.Quantisation != "MXFP4" || path != source {
		t.Errorf("%s has the type %s: %v", path, e.Quantisation, err)
	}
}
