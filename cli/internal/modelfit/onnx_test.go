package modelfit

import (
	"strings"
	"testing"

	"idlemesh/cli/internal/fitting"
	"idlemesh/mesh/client"
	"idlemesh/mesh/market"
	"idlemesh/sandbox"
)

func TestLargeStateRaisesOnlyTheOutputLimit(t *testing.T) {
	d := newONNXJob()
	d.reserveOutput(7<<30, 1000)
	if d.Limits.Memory != 0 || d.Limits.Output <= 7<<30 {
		t.Errorf("got the limits %+v", d.Limits)
	}
}

func TestStateWithoutDeviceRequestsGoesOnlyToNodesThatCanSaveIt(t *testing.T) {
	d := newONNXJob()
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
		if err != nil || min(files, max(d.Limits.Output, fitting.DefaultLimit)) <= state || d.Limits.Memory > 4<<30 {
			t.Errorf("%d MiB give the limits %+v, %v", state>>20, d.Limits, err)
		}
	}
	if err := reserve(1200 << 20); err == nil || !strings.Contains(err.Error(), "a task can save") {
		t.Errorf("too large a state gives %v", err)
	}
}

func TestCheckpointsAndTensorsRaiseTheLimitsOrAreRefused(t *testing.T) {
	d := newONNXJob()
	o := trainingOutputs{
		state: 2 << 30, inFloat32: 2 << 30, onDevice: 2 << 30, variables: 400, kept: 3,
		tensors: 1 << 30, stepTensors: 256 << 20,
	}
	err := d.reserveTraining(o, 1000)
	if err != nil || d.Limits.Output <= 9<<30 || d.Limits.Memory <= fitting.DefaultLimit || o.deviceMemory() != 7<<30 {
		t.Errorf("got the limits %+v, %d bytes on the device, %v", d.Limits, o.deviceMemory(), err)
	}
	for _, o := range []trainingOutputs{
		{state: 1, variables: 400, kept: 150}, {state: 1 << 30, kept: 1}, {tensors: 1 << 30, stepTensors: 1 << 30},
	} {
		if d.reserveTraining(o, 1000) == nil {
			t.Errorf("accepted %+v", o)
		}
	}
}

func TestSmallerBatchesAreAdvisedOnlyIfTheyCanHelp(t *testing.T) {
	for _, tc := range []struct {
		onnxJob
		helps bool
	}{
		{onnxJob{largestBatch: 16, stateMemory: 800 << 20}, true},
		{onnxJob{largestBatch: 1, stateMemory: 800 << 20}, false},
		{onnxJob{largestBatch: 16, stateMemory: 2 << 30}, false},
	} {
		advice := tc.onnxNeed(3<<30).Advice(1<<30, nil)
		advisesBatches := strings.Contains(advice, "smaller batches")
		if advisesBatches != tc.helps || strings.Contains(advice, market.NoFlagHelps) == tc.helps {
			t.Errorf("with batches of %d and a state of %d bytes, the advice is %q", tc.largestBatch, tc.stateMemory, advice)
		}
	}
}

func newONNXJob() *onnxJob { return &onnxJob{Job: &fitting.Job{Request: new(client.Request)}} }
