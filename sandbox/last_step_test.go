package sandbox_test

import (
	"fmt"
	"strings"
	"testing"

	"idlemesh/gpu/device"
	"idlemesh/sandbox"
)

// A stoppingHost stops its run at the third log line, or pauses it and stops it at its next snapshot.
type stoppingHost struct {
	*savingHost
	pauses   bool
	lines    int
	stopping chan struct{}
}

func (h *stoppingHost) Stopping() <-chan struct{} { return h.stopping }

func (h *stoppingHost) Used(sandbox.Usage) bool { return !h.pauses }

func (h *stoppingHost) Event(e sandbox.Event) {
	h.savingHost.Event(e)
	if e.Kind == sandbox.Log {
		h.lines++
	}
	if h.pauses && e.Kind == sandbox.Saved || !h.pauses && e.Kind == sandbox.Log && h.lines == 3 {
		close(h.stopping)
	}
}

// export turns a snapshot of the steps guest into outputs, on a node that lacks the named inputs.
func export(t *testing.T, p *sandbox.Pool, snapshot []byte, lacking ...string) (*savingHost, sandbox.Result, error) {
	h, s := stepping(t)
	for _, name := range lacking {
		delete(h.blobs, name)
	}
	h.blobs["shot"] = snapshot
	s.Record, s.Export, s.Resume = false, true, sandbox.Input{Blob: "shot", Size: int64(len(snapshot))}
	res, err := p.Execute(t.Context(), "alice", s, h)
	return h, res, err
}

func TestStoppedRunIsExportedAsOfItsLastStep(t *testing.T) {
	provider, tenant := openPool(t, sandbox.Config{Dir: t.TempDir()}), openPool(t, sandbox.Config{Device: device.Replay})
	base, s := stepping(t)
	h := &stoppingHost{savingHost: base, stopping: make(chan struct{})}
	s.Args, s.Every, s.SaveLast = []string{"1000"}, 1<<60, true
	res, err := provider.Execute(t.Context(), "alice", s, h)
	if err != nil || res.End != sandbox.Cancelled || len(h.snapshots) != 1 {
		t.Fatalf("%+v, %v, with %d snapshots", res, err, len(h.snapshots))
	}
	last := h.snapshots[0]
	if last.used.Fuel != res.Usage.Fuel || last.used.Work != res.Usage.Work {
		t.Errorf("the snapshot has the usage %+v, and the result %+v", last.used, res.Usage)
	}

	exported, res, err := export(t, tenant, last.bytes, "lines")
	if err != nil || res.End != sandbox.Exited || exported.out("stdout") != h.out("stdout") {
		t.Fatalf("%+v, %v, printed %q, want %q", res, err, exported.out("stdout"), h.out("stdout"))
	}
	whole, s := stepping(t)
	s.Args = []string{fmt.Sprint(h.lines)}
	if _, err := provider.Execute(t.Context(), "alice", s, whole); err != nil {
		t.Fatal(err)
	}
	sum, ranKernel, _ := strings.Cut(exported.out("out/sum"), " ")
	if len(sum) != 128 || !strings.Contains(whole.out("stdout"), "\n"+sum+" ") || ranKernel != "false" ||
		exported.out("out/deep/er/text") != whole.out("out/deep/er/text") {
		t.Errorf("the export has the sum %s and ran a kernel: %s; %d steps print:\n%s",
			sum, ranKernel, h.lines, whole.out("stdout"))
	}

	computed, res, err := export(t, openPool(t, sandbox.Config{}), last.bytes)
	further, s := stepping(t)
	s.Args = []string{fmt.Sprint(h.lines + 1)}
	execute(t, provider, s, further)
	if next := computed.out("out/next"); err != nil || res.Exit == 0 && res.End == sandbox.Exited || len(next) != 128 ||
		!strings.Contains(further.out("stdout"), "\n"+next+" ") {
		t.Errorf("with a CPU, the export has computed %q: %+v, %v", next, res, err)
	}

	for _, cut := range []int{10, len(last.bytes) / 2, len(last.bytes) - 1} {
		if _, res, err := export(t, tenant, last.bytes[:cut]); err == nil {
			t.Errorf("%d bytes of a snapshot were exported: %+v", cut, res)
		}
	}
}

func TestLastStepIsSavedAtTimeLimitAndPause(t *testing.T) {
	p := openPool(t, sandbox.Config{Dir: t.TempDir()})
	wasm := guest{code: i32(1), step: true}.wasm()
	for _, want := range []sandbox.End{sandbox.TimedOut, sandbox.Cancelled} {
		saving := &savingHost{testHost: newHost(wasm)}
		s, h := spec(wasm), sandbox.Host(saving)
		s.Every, s.SaveLast, s.Limits.Wall = 1<<60, true, 1000
		if want == sandbox.Cancelled {
			h = &stoppingHost{savingHost: saving, pauses: true, stopping: make(chan struct{})}
			s.Limits.Wall = 600_000
		}
		res, err := p.Execute(t.Context(), "alice", s, h)
		saved := saving.snapshots
		if err != nil || res.End != want || len(saved) != 1 || saved[0].used.Fuel != res.Usage.Fuel {
			t.Errorf("got %+v, %v and %d snapshots, want %v at its only snapshot", res, err, len(saved), want)
		}
	}
}
