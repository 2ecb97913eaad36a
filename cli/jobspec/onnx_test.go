package jobspec

import (
	"strings"
	"testing"

	"idlemesh/sandbox"
)

func TestLargeStateGoesOnlyToNodesThatCanSaveIt(t *testing.T) {
	var d Options
	if err := d.reserveOutput(300<<20, 1000); err != nil || d.Limits.Memory != 0 || d.Limits.Output != 0 {
		t.Errorf("a small state gives the limits %+v, %v", d.Limits, err)
	}
	for _, state := range []uint64{400 << 20, 800 << 20, 1100 << 20} {
		err := d.reserveOutput(state, 1000)
		files := (d.Limits.Memory + sandbox.WorkerOverhead) / sandbox.FileShare
		if err != nil || min(files, d.Limits.Output) <= state || d.Limits.Memory > 4<<30 {
			t.Errorf("%d MiB give the limits %+v, %v", state>>20, d.Limits, err)
		}
	}
	if err := d.reserveOutput(1200<<20, 1000); err == nil || !strings.Contains(err.Error(), "a task can save") {
		t.Errorf("too large a state gives %v", err)
	}
}
