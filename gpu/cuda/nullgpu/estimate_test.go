//go:build slow && linux && cgo

package nullgpu_test

import (
	"os"
	"path/filepath"
	"testing"

	"idlemesh/gpu/internal/roofline"
)

// The estimates follow from the launches alone, so they are the same on every machine. The test fails if one falls
// below the figure in docs/performance.md.
//
// Slow: it loads a model of 8 billion weights twice.
func TestEstimatedSpeedOfFinetune(t *testing.T) {
	const tokens = 2048
	log := filepath.Join(t.TempDir(), "launches")
	n := newNode(t, `-DLAUNCH_LOG="`+log+`"`)
	for precision, documented := range map[string]float64{"float32": 2200, "int8": 5090} {
		file, err := os.Create(log)
		if err != nil {
			t.Fatal(err)
		}
		defer file.Close()
		n.finetune(t, n.newTask(t, "finetune", llama3With8B, "-precision", precision), 1, tokens, 3)
		launches, err := roofline.TypicalStep(file)
		if err != nil {
			t.Fatal(err)
		}
		step := roofline.Estimate(launches)
		t.Logf("LoRA on Llama 3 8B in %s\n%s", precision, step.Report(tokens))
		if speed := tokens / step.Seconds(); speed < documented {
			t.Errorf("the estimate in %s is %.0f tokens/s, want at least %.0f", precision, speed, documented)
		}
	}
}
