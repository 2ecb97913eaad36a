//go:build slow && linux && cgo

package nullgpu_test

import (
	"fmt"
	"strings"
	"testing"

	"idlemesh/gpu/model/gguf"
)

// asPublished returns the tensors of gpt-oss as its repository has them, with every matrix but the experts in BF16.
func asPublished(parts []gguf.Part) []gguf.Part {
	for i, p := range parts {
		if p.Type != gguf.F32 && p.Type != gguf.MXFP4 {
			parts[i].Type = gguf.BF16
		}
	}
	return parts
}

// The shapes are those of each model's config.json, and the modules have their default flags but for -steps.
//
// Slow: it uploads files of 13 to 19 GB, and reads prompts of 8,000 tokens.
func TestPublishedModelsFitWith8192Tokens(t *testing.T) {
	for _, tc := range []struct {
		name    string
		model   shape
		tensors []gguf.Part
		gib     int
	}{
		{"gemma4-26b", gemma4With26B, gemma4With26B.tensors(), 24},
		{"gemma4-31b", gemma4With31B, gemma4With31B.tensors(), 24},
		{"gpt-oss-20b", gptOSSWith20B, asPublished(gptOSSWith20B.tensors()), 16},
	} {
		t.Run(tc.name, func(t *testing.T) {
			n, file := newNode(t, fmt.Sprint("-DGIB=", tc.gib)), tc.model.fileWith(t, tc.tensors, true)
			newTask := func(module string, args ...string) *task {
				k := n.newBareTask(t, module)
				k.spec.Inputs["model"], k.spec.Args = k.add(file), args
				return k
			}
			report := func(what string, units []unit) {
				peak := units[0]["PeakBytes"]
				t.Logf("%s: %d MiB of device memory, of which %d are weights", what, peak>>20, file.size>>20)
				if peak < uint64(file.size) {
					t.Errorf("%s has not loaded the whole file", what)
				}
			}
			prompt := strings.Repeat("a", 8180)
			units, err := n.run(t.Context(), newTask("generate", "-steps", "8192", "-prompt", prompt))
			report("generate", last(t, 1, units, err))
			report("chat", n.serve(t, newTask("chat"), 1, 4080, 1)) // Its KV cache has 8,192 tokens.
		})
	}
}

// Slow: it uploads files of 6 and 19 GB.
func TestExpertsAndLinearAttentionFinetuneWith2048Tokens(t *testing.T) {
	const mostStalls = 2
	for name, model := range map[string]shape{"qwen35-9b": qwen35With9B, "qwen3-30b-a3b": qwen3With30B} {
		t.Run(name, func(t *testing.T) {
			n, file := newNode(t, "-DGIB=24"), model.fileWith(t, model.tensors(), true)
			k := n.newBareTask(t, "finetune")
			k.spec.Inputs["model"] = k.add(file)
			step := n.finetune(t, k, 1, 2048, 3)[0]
			t.Logf("%d kernels, %d stalls, %.0f ms of CPU; %d MiB of device memory, of which %d are weights",
				step["Kernels"], step["Stalls"], float64(step["CPU"])/1e6, step["PeakBytes"]>>20, file.size>>20)
			if step["Stalls"] > mostStalls || step["PeakBytes"] < uint64(file.size) {
				t.Errorf("want at most %d stalls, and the whole file on the device", mostStalls)
			}
		})
	}
}
