package sandbox_test

import (
	"encoding/hex"
	"strings"
	"testing"

	"idlemesh/gpu/device"
	"idlemesh/sandbox"
)

// requesting returns a run of the steps guest that has 16 MiB of scratch, and appends a buffer to /out/state.
func requesting(t *testing.T) (*savingHost, sandbox.Spec) {
	h, s := stepping(t)
	s.Record, s.DeviceRequests, s.Args, s.Limits.VRAM = false, true, []string{"3"}, 0
	return h, s
}

func execute(t *testing.T, p *sandbox.Pool, s sandbox.Spec, h sandbox.Host) sandbox.Result {
	t.Helper()
	res, err := p.Execute(t.Context(), "alice", s, h)
	if err != nil {
		t.Fatal(err)
	}
	return res
}

func TestDeviceRequests(t *testing.T) {
	p := openPool(t, sandbox.Config{Dir: t.TempDir()})
	whole, s := requesting(t)
	s.Every = 1
	res := execute(t, p, s, whole)
	state, ok := strings.CutPrefix(whole.out("out/state"), "header")
	if res.End != sandbox.Exited || res.Exit != 0 || !ok || len(state) != 60 || len(whole.snapshots) != 2 {
		t.Fatalf("%+v with %d snapshots and the state %q: %s", res, len(whole.snapshots), state, whole.out("stderr"))
	}
	last := whole.snapshots[1].bytes
	from := sandbox.Input{Blob: "shot", Size: int64(len(last))}

	t.Run("scratch is left out of snapshots", func(t *testing.T) {
		if len(last) > 8<<20 {
			t.Errorf("the snapshot has %d bytes", len(last))
		}
	})
	t.Run("a resumed run appends the same bytes", func(t *testing.T) {
		h, s := requesting(t)
		h.blobs["shot"], s.Resume = last, from
		res := execute(t, p, s, h)
		if h.out("out/state") != whole.out("out/state") {
			t.Errorf("%+v with the state %q", res, h.out("out/state"))
		}
	})
	t.Run("an export appends from the snapshot", func(t *testing.T) {
		h, s := requesting(t)
		h.blobs["shot"], s.Resume, s.Export = last, from, true
		res := execute(t, openPool(t, sandbox.Config{Device: device.Replay}), s, h)
		sum, _, _ := strings.Cut(h.out("out/sum"), " ")
		if got := hex.EncodeToString([]byte(h.out("out/state"))); len(sum) != 128 || !strings.HasSuffix(got, sum[8:]) {
			t.Errorf("%+v with the state %s, want the end of %s", res, got, sum)
		}
	})
	t.Run("a range counts towards the output limit", func(t *testing.T) {
		h, s := requesting(t)
		s.Env, s.Limits.Output = map[string]string{"APPEND_SCRATCH": "1"}, 1<<20
		if res := execute(t, p, s, h); res.End != sandbox.OverLimit || !strings.Contains(res.Error, "output limit") {
			t.Errorf("got %+v", res)
		}
	})
	t.Run("a stopped run delivers no half file", func(t *testing.T) {
		h, s := requesting(t)
		s.Limits.Fuel = res.Usage.Fuel - 1000
		res := execute(t, p, s, h)
		if res.End != sandbox.OverLimit || h.out("out/state") != "" || h.out("out/deep/er/text") == "" {
			t.Errorf("%+v with the state %q", res, h.out("out/state"))
		}
	})
	t.Run("a recorded run has none", func(t *testing.T) {
		h, s := requesting(t)
		s.Record = true
		if res := execute(t, p, s, h); res.Exit != 0 || h.out("out/state") != "" {
			t.Errorf("%+v with the state %q", res, h.out("out/state"))
		}
	})
	// Otherwise a tenant could have an honest provider convicted.
	t.Run("a module that reads stale scratch is recomputed alike", func(t *testing.T) {
		run := func(every uint64, again *sandbox.Recompute, events string) (*savingHost, sandbox.Result) {
			h, s := requesting(t)
			h.blobs["events"] = []byte(events)
			s.Env, s.Every = map[string]string{"READ_SCRATCH": "1"}, every
			s.Trace = &sandbox.Tracing{Recompute: again, Parts: true}
			return h, execute(t, p, s, h)
		}
		saved, want := run(1, nil, "")
		events := saved.out(sandbox.Events)
		again, got := run(0, &sandbox.Recompute{Events: sandbox.Input{Blob: "events", Size: int64(len(events))}}, events)
		if got.End != sandbox.Exited || got.Trace.Chain != want.Trace.Chain || got.Trace.Steps != want.Trace.Steps ||
			again.out("out/state") != saved.out("out/state") {
			t.Errorf("the recomputation has %+v, want %+v", got.Trace, want.Trace)
		}
		if unsaved, _ := run(0, nil, ""); unsaved.out("out/state") == saved.out("out/state") {
			t.Error("the module's result does not depend on its scratch buffer")
		}
	})
}

// An uploadingHost never finishes an upload. It stops its run after the worker has heard so twice.
type uploadingHost struct {
	*savingHost
	reports  int
	before   int // snapshots up to the second report
	stopping chan struct{}
}

func (h *uploadingHost) Stopping() <-chan struct{} { return h.stopping }

func (*uploadingHost) Uploading() bool { return true }

func (h *uploadingHost) Used(sandbox.Usage) bool {
	switch h.reports++; h.reports {
	case 2:
		h.before = len(h.snapshots)
	case 3:
		close(h.stopping)
	}
	return true
}
