package preflight

import (
	"bytes"
	"cmp"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"idlemesh/gpu/model/gguf"
	"idlemesh/gpu/model/modeltest"
	"idlemesh/gpu/model/train/finetune"
	"idlemesh/gpu/model/train/trainer"
	"idlemesh/mesh/client"
)

func TestWhatAModuleIgnoresIsNamedBeforeItRuns(t *testing.T) {
	plan := trainer.Plan{Dim: 16, Layers: 1, Heads: 2, Length: 8, Batch: 1, Rate: 0.5}
	trained, err := trainer.New(modeltest.NewDevice(t, nil), make([]byte, 100), plan)
	if err != nil {
		t.Fatal(err)
	}
	var model, checkpoint bytes.Buffer
	if err := cmp.Or(trained.WriteModel(&model), trained.WriteCheckpoint(&checkpoint)); err != nil {
		t.Fatal(err)
	}
	files := map[string][]byte{
		"model": model.Bytes(), "checkpoint": checkpoint.Bytes(), "data": []byte(`{"prompt":"a","completion":"b"}`),
		"validation": []byte(`{"prompt":"a","completion":"b","score":1}`),
	}
	for _, tc := range []struct{ module, inputs, args, want string }{
		{"sweep", "", "-steps 5", `arguments "-steps 5"`},
		{"hello", "x", "", "input x"},
		{"primes", "", "10", ""},
		{"eigen", "", "1 2 3", `arguments "3"`},
		{"arrays", "x y", "heat", "input y"},
		{"search", "corpus", "-k 1 who", ""},
		{"search", "corpus", "who -k 1", "put it first"},
		{"digits", "images digits", "-draw=5", "-draw has no effect"},
		{"digits", "digits", "-draw=5", "input digits"},
		{"onnx", "x", "fast -precision int8", `"fast -precision int8"`},
		{"train", "text checkpoint", "-rate 0.5 -width 32", "-width 32 has no effect, because the checkpoint has 16"},
		{"train", "text", "-width 32", ""},
		{"generate", "model model.2 prompts", "-seed 2", ""},
		{"generate", "model tokenizer", "", "input tokenizer"},
		{"generate", "model", "-seed 2 -temperature 0", "-seed has no effect"},
		{"finetune", "model data", "", ""},
		{"finetune", "model data eval", "", "input eval"},
		{"finetune", "model data chat_template", "", "input chat_template"},
		{"finetune", "model data validation", "", `"score"`},
		{"finetune", "model data", "-beta 1", "-beta has no effect"},
		{"finetune", "model data adapter", "", "input adapter is not a file on this machine"},
	} {
		r := client.Request{Args: strings.Fields(tc.args)}
		if tc.module == "finetune" {
			r.Module = []byte(finetune.Signature)
		}
		for name := range strings.FieldsSeq(tc.inputs) {
			r.Inputs = append(r.Inputs, inputOf(t, name, files[name]))
		}
		warnings, _ := Ignored(tc.module, &r)
		report, err := Examine(&r)
		warnings = append(warnings, report.Warnings...)
		if err != nil {
			warnings = append(warnings, err.Error())
		}
		if len(warnings) != min(len(tc.want), 1) || !strings.Contains(fmt.Sprint(warnings), tc.want) {
			t.Errorf("%+v: got %q, %v", tc, warnings, err)
		}
	}
}

// inputOf returns a local file, or an input on the mesh if the content is nil.
func inputOf(t *testing.T, name string, content []byte) client.Input {
	if content == nil {
		return client.Input{Name: name, Stored: new(client.Stored)}
	}
	path := filepath.Join(t.TempDir(), name)
	if err := os.WriteFile(path, content, 0o600); err != nil {
		t.Fatal(err)
	}
	return client.Input{Name: name, Open: func() (io.ReadCloser, error) { return os.Open(path) }}
}

func TestOutputsAreReservedForInputsOnTheMesh(t *testing.T) {
	var model bytes.Buffer
	modeltest.Small("llama", gguf.Q8).Write(&model)
	base := client.Request{
		Module: []byte(finetune.Signature), Args: []string{"-length=16"},
		Inputs: []client.Input{inputOf(t, "model", model.Bytes()), inputOf(t, "data", nil)},
	}
	if estimateOutputs(&base, finetuneOptions(&base)) == 0 {
		t.Error("data on the mesh hides the size of a local model's adapter")
	}
	const adapter = 300 << 20
	for name, size := range map[string]uint64{"adapter": adapter, "checkpoint": 3 * adapter} {
		r, stored := base, inputOf(t, name, nil)
		stored.Stored.Blob.Size = size
		r.Inputs = append(r.Inputs, stored)
		if _, err := Examine(&r); err != nil || r.Limits.Output <= 5*adapter {
			t.Errorf("%s: the limit is %d, with the error %v", name, r.Limits.Output, err)
		}
	}
}

func TestArgumentsThatAModuleWouldRefuseAreFoundBeforeTheUpload(t *testing.T) {
	for command, isRefused := range map[string]bool{
		"finetune -epochs 3": true, "finetune -holdout 5": true, "finetune -steps 3": false, "finetune -help": false,
		"generate hello": true, "generate -prompt hello": false, "hello -epochs 3": false,
	} {
		words := strings.Fields(command)
		if err := CheckArguments(words[0], words[1:]); (err != nil) != isRefused {
			t.Errorf("%s: got %v", command, err)
		}
	}
}
