//go:build slow

package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"idlemesh/wasm-examples/trial"
)

// TestGenerate runs the module and compares its output with that of llama2.c.
//
// Slow: It builds the module, and compiles it to machine code.
func TestGenerate(t *testing.T) {
	dir := os.Getenv("IDLEMESH_TESTDATA")
	if dir == "" {
		t.Skip("unavailable: stories260K, because IDLEMESH_TESTDATA is not set")
	}
	files := map[string]string{
		"model": "stories260K.bin", "tokenizer": "tok512.bin", "prompts": "greedy-0.prompt", "want": "greedy-0.txt",
	}
	for name, file := range files {
		b, err := os.ReadFile(filepath.Join(dir, "models", file))
		if err != nil {
			t.Fatal(err)
		}
		files[name] = string(b)
	}
	want := files["want"]
	delete(files, "want")
	result := trial.Run(t, "exe", files, "-temperature", "0", "-steps", "200")
	if result.Outputs["stdout"] != want || result.Metrics["tokens"] < float64(strings.Count(want, " ")) {
		t.Errorf("wrote %v\n%s\nwant:\n%s", result.Metrics, result.Outputs["stdout"], want)
	}
}
