//go:build slow

package main

import (
	"strings"
	"testing"

	"idlemesh/wasm-examples/trial"
)

// TestTrain checks that the module gives the same results as a command and as a step-by-step library.
//
// Slow: It builds and compiles the module, and trains with it.
func TestTrain(t *testing.T) {
	var once trial.Result
	for _, mode := range []string{"exe", "c-shared"} {
		result := trial.Run(t, mode, map[string]string{"text": strings.Repeat("The mill turns by water.\n", 40)},
			"-steps", "5", "-width", "16", "-layers", "1", "-length", "16")
		if result.Metrics["steps"] != 5 || result.Metrics["tokens"] != 5*8*16 ||
			!strings.Contains(result.Outputs["log"], "step 5: loss ") {
			t.Errorf("metrics %v, log\n%s", result.Metrics, result.Outputs["log"])
		}
		if once.Outputs == nil {
			once = result
		}
		for _, name := range []string{"model.gguf", "checkpoint.gguf", "losses.svg"} {
			if got := result.Outputs["out/"+name]; got == "" || got != once.Outputs["out/"+name] {
				t.Errorf("%s: %s has %d bytes, of the command %d", mode, name, len(got), len(once.Outputs["out/"+name]))
			}
		}
	}
}

// Slow: It builds and compiles the module, and trains with it.
func TestFlagsThatACheckpointOverridesAreNamed(t *testing.T) {
	inputs := map[string]string{"text": strings.Repeat("The mill turns by water.\n", 40)}
	first := trial.Run(t, "exe", inputs, "-steps", "1", "-width", "16", "-rate", "0.007")
	inputs["checkpoint"] = first.Outputs["out/checkpoint.gguf"]

	log := trial.Run(t, "exe", inputs, "-steps", "2", "-width", "32", "-rate", "0.007").Outputs["log"]
	const want = "-width 32 has no effect, because the checkpoint has 16"
	if !strings.Contains(log, want) || strings.Count(log, "no effect") != 1 {
		t.Errorf("want only the warning %q, got\n%s", want, log)
	}
}
