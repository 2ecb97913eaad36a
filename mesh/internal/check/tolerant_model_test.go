//go:build models

package check_test

import (
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"idlemesh/gpu/kernel"
	"idlemesh/gpu/model/gguf"
	"idlemesh/gpu/model/modeltest"
	"idlemesh/ledger/record"
	"idlemesh/mesh/meshtest"
)

var inexactSeeds = flag.Int("inexact-seeds", 1, "number of seeds for each task of TestInexactModels")

// A modelTask runs an example module on stories260K or on its stories.
type modelTask struct {
	module  string
	weights gguf.Type
	args    string
}

func (m modelTask) inputs(b *bench, dir string) []record.Input {
	input := func(name string, data []byte) record.Input { return record.Input{Name: name, Blob: b.put(data)} }
	first, errFirst := os.ReadFile(filepath.Join(dir, "greedy-0.txt"))
	second, err := os.ReadFile(filepath.Join(dir, "greedy-1.txt"))
	if err = errors.Join(errFirst, err); err != nil {
		b.Fatal(err)
	}
	text, model := slices.Concat(first, second), input("model", modeltest.Stories(b, dir, m.weights))
	switch m.module {
	case "train":
		return []record.Input{input("text", slices.Repeat(text, 4))}
	case "finetune":
		var data []byte
		for words := range slices.Chunk(strings.Fields(string(text)), 8) {
			data = fmt.Appendf(data, "{\"prompt\": %q, \"completion\": %q}\n", words[0], strings.Join(words, " "))
		}
		return []record.Input{input("data", data), model}
	}
	return []record.Input{model}
}

// An honest inexact device is never suspect, and one that skips every third matmul in the second half of a task is.
func TestInexactModels(t *testing.T) {
	data := os.Getenv("IDLEMESH_TESTDATA")
	if data == "" {
		t.Skip("unavailable: stories260K, because IDLEMESH_TESTDATA is not set")
	}
	tasks := []modelTask{
		{"generate", gguf.Q8, "-temperature 1 -steps 128"},
		{"generate", gguf.Q8, "-temperature 0"},
		{"generate", gguf.F32, "-temperature 1"},
		{"finetune", gguf.Q8, "-steps 200 -batch 2"},
		{"train", gguf.F32, "-steps 300 -batch 2 -width 32 -length 32"},
	}
	var device meshtest.Cheat
	var calls, matmuls int
	b := inexactBench(t, func(c meshtest.Call) error { calls++; return device(c) })
	for _, task := range tasks {
		t.Run(task.module+" "+task.args, func(t *testing.T) {
			b.TB = t
			body := record.Body{
				Module: b.put(meshtest.BuildExample(t, task.module, "c-shared")),
				Inputs: task.inputs(b, filepath.Join(data, "models")),
			}
			for seed := 1; seed <= *inexactSeeds; seed++ {
				body.Args = strings.Fields(fmt.Sprint(task.args, " -seed ", seed))
				device, calls = rounding(seed), 0
				if v := b.judge(t.Context(), body, nil); v.Result != record.CheckClose {
					t.Errorf("seed %d, honest: %+v", seed, v)
				}
				half := calls / 2
				device, calls, matmuls = skipAfter(0).When(func(c meshtest.Call) bool {
					if calls <= half || !strings.HasPrefix(kernel.Find(c.Op).Name, "gemm") {
						return false
					}
					matmuls++
					return matmuls%3 == 0
				}), 0, 0
				if v := b.judge(t.Context(), body, nil); v.Result != record.CheckSuspect {
					t.Errorf("seed %d, cheating: %+v", seed, v)
				}
			}
		})
	}
}
