//go:build slow

package devicetest_test

import (
	"strings"
	"testing"

	"idlemesh/cli/internal/devicetest"
	"idlemesh/gpu/kernel"
	"idlemesh/mesh/meshtest"
	"idlemesh/sandbox"
	"idlemesh/sandbox/worker"
)

func run(t *testing.T, start sandbox.StartFunc, short bool) devicetest.Report {
	modules := map[string][]byte{}
	for _, name := range []string{"generate", "train"} {
		modules[name] = meshtest.BuildExample(t, name, "c-shared")
	}
	r, err := devicetest.Run(t.Context(), devicetest.Config{
		Workers: sandbox.Config{Start: start, Device: "cpu"}, Short: short,
		Module: func(name string) ([]byte, error) { return modules[name], nil },
	})
	if err != nil {
		t.Fatal(err)
	}
	return r
}

// A failure prints the new hash of a module that has changed its arithmetic. The test leaves out the verdict on the
// hand-back, which is a time.
//
// Slow: It builds two modules, trains a model and runs the benchmarks.
func TestFullTestPassesOnTheCPU(t *testing.T) {
	for _, short := range []bool{true, false} {
		for _, c := range run(t, worker.InProcess, short).Checks {
			skips := short && c.Check == "benchmarks"
			if c.State != devicetest.OK && !skips && !strings.Contains(c.Found, "to stop") {
				t.Errorf("short %v: %+v", short, c)
			}
		}
	}
}

// Slow: It builds two modules and trains a model.
func TestReportNamesAWrongKernel(t *testing.T) {
	wrong := meshtest.Cheat(func(c meshtest.Call) error {
		if err := c.Honest(); err != nil || c.Op != kernel.AdamW {
			return err
		}
		return c.Edit(false, func(result []byte) { result[2] ^= 0x40 })
	})
	r := run(t, wrong.Start, true)
	states := map[string]string{}
	for _, c := range r.Checks {
		states[c.Check] = c.State
	}
	if r.FirstDiffering != "adamw" || states["conformance"] != devicetest.Fail ||
		states["training"] != devicetest.Fail || states["language model"] != devicetest.OK {
		t.Errorf("the first differing kernel is %q, with the checks %+v", r.FirstDiffering, r.Checks)
	}
}
