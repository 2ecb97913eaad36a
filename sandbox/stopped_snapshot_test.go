package sandbox_test

import (
	"bytes"
	"context"
	"sync"
	"testing"

	"idlemesh/gpu/kernel"
	"idlemesh/sandbox"
	"idlemesh/sandbox/internal/engine"
	"idlemesh/sandbox/snapshot"
)

// A stoppedDevice has its run stopped while one call of Save waits for the device.
type stoppedDevice struct {
	engine.Accelerator
	savesLeft int
	stop      func()
	isClosed  chan struct{}
	closing   sync.Once
}

func (d *stoppedDevice) Save() kernel.Held {
	if d.savesLeft--; d.savesLeft == 0 {
		d.stop()
		<-d.isClosed
	}
	return d.Accelerator.Save()
}

func (d *stoppedDevice) Close() error {
	defer d.closing.Do(func() { close(d.isClosed) })
	return d.Accelerator.Close()
}

func TestStopNeverLeavesASnapshotWithoutItsBuffers(t *testing.T) {
	g := messageGuest(allocBuffer(256), i32(1))
	g.step = true
	wasm := g.wasm()
	var device *stoppedDevice
	e := newEngineWith(t, true, func(a engine.Accelerator) engine.Accelerator {
		device.Accelerator = a
		return device
	})
	snapshots := 0
	for n := 1; n <= 10; n++ {
		ctx, cancel := context.WithCancel(t.Context())
		device = &stoppedDevice{savesLeft: n, stop: cancel, isClosed: make(chan struct{})}
		h, s := &savingHost{testHost: newHost(wasm)}, spec(wasm)
		s.Every = 1
		if res := e.Run(ctx, s, h, nil); res.End != sandbox.Cancelled {
			t.Fatalf("the run that is stopped at call %d of Save ends with %+v", n, res)
		}
		for step, saved := range h.snapshots {
			_, state, err := snapshot.NewReader(bytes.NewReader(saved.bytes))
			if err != nil {
				t.Fatal(err)
			}
			if got := len(state.Device.Buffers); got != step+1 {
				t.Errorf("after a stop at call %d of Save, snapshot %d has %d buffers", n, step+1, got)
			}
			snapshots++
		}
	}
	if snapshots == 0 {
		t.Error("no run has taken a snapshot")
	}
}
