//go:build slow

package main

import (
	"bytes"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/rogpeppe/go-internal/testscript"

	"idlemesh/gpu/model/gguf"
	"idlemesh/gpu/model/modeltest"
)

// Slow: The scripts build and compile the modules that generate text.
func TestModelScripts(t *testing.T) {
	caches, err := exec.Command("go", "env", "GOCACHE", "GOMODCACHE").Output()
	if err != nil {
		t.Fatal(err)
	}
	build, modules, _ := strings.Cut(strings.TrimSpace(string(caches)), "\n")
	files := modeltest.Adapter(t, "phi3-window")
	files["phi3.gguf"] = modeltest.Converted(t, "phi3-window")
	testscript.Run(t, testscript.Params{
		Dir:  "testdata/model",
		Cmds: map[string]func(*testscript.TestScript, bool, []string){"status": status},
		Setup: func(e *testscript.Env) error {
			e.Setenv("IDLEMESH_HOME", filepath.Join(e.WorkDir, "home"))
			e.Setenv("GOCACHE", build) // meshctl run builds the chat module.
			e.Setenv("GOMODCACHE", modules)
			e.Setenv("XDG_CACHE_HOME", filepath.Join(e.WorkDir, "cache"))
			return errors.Join(addExample(e, "generate"), writeModels(e.WorkDir), addModules(e),
				writeDirectory(filepath.Join(e.WorkDir, "peft"), files))
		},
	})
}

// TestHuggingFaceScripts runs scripts that have a tiny Llama 3 in safetensors format in the directory tiny.
//
// Slow: The script builds and compiles the module finetune, and trains with it.
func TestHuggingFaceScripts(t *testing.T) {
	files := modeltest.Repository(t, "llama")
	testscript.Run(t, testscript.Params{
		Dir:  "testdata/huggingface",
		Cmds: map[string]func(*testscript.TestScript, bool, []string){"status": status},
		Setup: func(e *testscript.Env) error {
			e.Setenv("IDLEMESH_HOME", filepath.Join(e.WorkDir, "home"))
			return errors.Join(addExample(e, "finetune"), writeDirectory(filepath.Join(e.WorkDir, "tiny"), files))
		},
	})
}

func writeDirectory(dir string, files map[string][]byte) error {
	err := os.Mkdir(dir, 0o700)
	for name, b := range files {
		err = errors.Join(err, os.WriteFile(filepath.Join(dir, name), b, 0o600))
	}
	return err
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
