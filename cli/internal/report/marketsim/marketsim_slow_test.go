//go:build slow

package marketsim

import (
	"os"
	"path/filepath"
	"testing"
)

// Slow: It replays thousands of tasks from public traces.
func TestRealTraces(t *testing.T) {
	dir := os.Getenv("IDLEMESH_TESTDATA")
	text, err := os.ReadFile(filepath.Join(dir, "alibaba-gpu-v2023", "openb_pod_list_default.csv"))
	if err != nil {
		t.Skipf("unavailable: alibaba-gpu-v2023 in IDLEMESH_TESTDATA: %v", err)
	}
	e := Experiment{Nodes: 48, Seeds: 2, First: 1000}
	if e.Trace.Jobs, _, err = ReadJobs(text); err != nil {
		t.Fatal(err)
	}
	for _, name := range must(filepath.Glob(filepath.Join(dir, "skypilot-spot", "*.json"))) {
		e.Trace.Machines = append(e.Trace.Machines, must(ReadAvailability(must(os.ReadFile(name)))))
	}
	if r := must(e.Compare(t.Context(), .2))[3]; r.Scheduler != Market || r.CostRatio.Mean > .9 || r.Unfinished > 0 {
		t.Errorf("%+v", r)
	}
	if f := must(e.Backtest(t.Context())); f[0].RMS.Mean >= f[1].RMS.Mean {
		t.Errorf("%+v", f)
	}
}
