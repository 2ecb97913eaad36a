package jobspec

import (
	"strings"
	"testing"

	"idlemesh/sandbox"
)

func TestLargeStateRaisesOnlyTheOutputLimit(t *testing.T) {
	var d Options
	d.reserveOutput(7<<30, 1000)
	if d.Limits.Memory != 0 || d.Limits.Output <= 7<<30 {
		t.Errorf("got the limits %+v", d.Limits)
	}
}

func TestStateWithoutDeviceRequestsGoesOnlyToNodesThatCanSaveIt(t *testing.T) {
	var d Options
	reserve := func(state uint64) error {
		d.reserveOutput(state, 1000)
		return d.reserveFileMemory()
	}
	if err := reserve(300 << 20); err != nil || d.Limits.Memory != 0 || d.Limits.Output != 0 {
		t.Errorf("a small state gives the limits %+v, %v", d.Limits, err)
	}
	for _, state := range []uint64{400 << 20, 800 << 20, 1100 << 20} {
		err := reserve(state)
		files := (d.Limits.Memory + sandbox.WorkerOverhead) / sandbox.FileShare
		if err != nil || min(files, max(d.Limits.Output, defaultLimit)) <= state || d.Limits.Memory > 4<<30 {
			t.Errorf("%d MiB give the limits %+v, %v", state>>20, d.Limits, err)
		}
	}
	if err := reserve(1200 << 20); err == nil || !strings.Contains(err.Error(), "a task can save") {
		t.Errorf("too large a state gives %v", err)
	}
}
