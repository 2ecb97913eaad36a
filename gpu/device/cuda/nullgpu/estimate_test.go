//go:build slow && linux && cgo

package nullgpu_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"idlemesh/gpu/device/internal/roofline"
)

// The estimates follow from the launches and the machine code, so they are the same on every machine. The test fails if
// one falls below the figure in docs/performance.md.
//
// Slow: it loads a model of 8 billion weights, and analyses its kernels for every card.
func TestEstimatedSpeedOfFinetune(t *testing.T) {
	const tokens = 2048
	if _, err := exec.LookPath("ptxas"); err != nil {
		t.Skip("ptxas and nvdisasm are required for an estimate")
	}
	documented := map[string]float64{
		"T4": 800, "RTX 3060": 950, "RTX 3090": 2360, "RTX 4090": 4400, "RTX 5090": 5860, "A100-SXM4-80GB": 2560,
	}
	kernels, err := os.ReadFile("../kernels.ptx.gz")
	if err != nil {
		t.Fatal(err)
	}
	estimator, err := roofline.NewEstimator(kernels, "../testdata/profiler/main.c", t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	log, err := os.Create(filepath.Join(t.TempDir(), "launches"))
	if err != nil {
		t.Fatal(err)
	}
	defer log.Close()
	n := newNode(t, `-DLAUNCH_LOG="`+log.Name()+`"`)
	n.finetune(t, n.newTask(t, "finetune", llama3With8B, "-precision", "int8"), 1, tokens, 4)
	launches, err := roofline.TypicalStep(log)
	if err != nil {
		t.Fatal(err)
	}
	for _, card := range roofline.Cards() {
		step, err := estimator.Estimate(card, launches)
		if err != nil {
			t.Fatal(err)
		}
		t.Log(step.Report(tokens))
		if speed := tokens / step.Seconds(); speed < documented[card.Name] {
			t.Errorf("the estimate for %s is %.0f tokens/s, want at least %.0f", card.Name, speed, documented[card.Name])
		}
	}
}
