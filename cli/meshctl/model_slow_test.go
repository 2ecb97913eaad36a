//go:build slow

package main

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/rogpeppe/go-internal/testscript"

	"idlemesh/cli/internal/proctest"
	"idlemesh/gpu/model/gguf"
	"idlemesh/gpu/model/modeltest"
)

// Slow: The scripts build and compile the modules that generate text.
func TestModelScripts(t *testing.T) {
	files := modeltest.Adapter(t, "phi3-window")
	files["phi3.gguf"] = modeltest.Converted(t, "phi3-window")
	proctest.Scripts{
		Dir:      "testdata/model",
		Examples: []string{"generate"},
		Setup: func(e *testscript.Env) error {
			return errors.Join(writeModels(e.WorkDir), proctest.WriteFiles(filepath.Join(e.WorkDir, "peft"), files))
		},
	}.Run(t)
}

// TestHuggingFaceScripts runs scripts that have a tiny Llama 3 in safetensors format in the directory tiny.
//
// Slow: The script builds and compiles the module finetune, and trains with it.
func TestHuggingFaceScripts(t *testing.T) {
	files := modeltest.Repository(t, "llama")
	proctest.Scripts{
		Dir:      "testdata/huggingface",
		Examples: []string{"finetune"},
		Setup: func(e *testscript.Env) error {
			return proctest.WriteFiles(filepath.Join(e.WorkDir, "tiny"), files)
		},
	}.Run(t)
}

func writeModels(dir string) error {
	var whole, first, second, mamba, tiny, long bytes.Buffer
	chat := modeltest.Small("qwen3", gguf.Q4K)
	chat.Values = map[string]any{
		"tokenizer.chat_template": "{{ bos_token }}{% for m in messages %}{{ m.role }}: {{ m.content }};{% endfor %}",
	}
	wide := modeltest.Model{Family: "llama", Dim: 32, Hidden: 32, Layers: 16, Heads: 32, KVHeads: 32, Head: 1024,
		Vocab: 512, Type: gguf.Q4,
		Values: map[string]any{".context_length": 1 << 20}}
	err := errors.Join(chat.Write(&whole), chat.Write(&first, &second), wide.Write(&long),
		modeltest.Small("mamba", gguf.Q4K).Write(&mamba), modeltest.Small("llama", gguf.IQ2XXS).Write(&tiny))
	for name, b := range map[string]*bytes.Buffer{
		"whole": &whole, "m-00001-of-00002": &first, "m-00002-of-00002": &second, "mamba": &mamba,
		"tiny": &tiny, "long": &long,
	} {
		err = errors.Join(err, os.WriteFile(filepath.Join(dir, name+".gguf"), b.Bytes(), 0o600))
	}
	return err
}
