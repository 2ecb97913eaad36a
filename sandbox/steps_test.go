package sandbox_test

import (
	"io"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"idlemesh/sandbox"
	"idlemesh/sandbox/internal/engine"
	"idlemesh/sandbox/sandboxtest"
)

// A savingHost keeps every snapshot of a run.
type savingHost struct {
	*testHost
	snapshots []savedState
	why       string // why the run takes no snapshots
}

// A savedState is a snapshot and the cumulative usage when it was taken.
type savedState struct {
	bytes []byte
	used  sandbox.Usage
}

func (h *savingHost) Event(e sandbox.Event) {
	if e.Kind != sandbox.Saved {
		h.testHost.Event(e)
		return
	}
	h.why = e.Text
	if e.Text == "" {
		h.snapshots = append(h.snapshots, savedState{[]byte(h.out(sandbox.Snapshot)), *e.Used})
	}
}

func stepping(t testing.TB) (*savingHost, sandbox.Spec) {
	t.Helper()
	if testing.Short() {
		t.Skip("builds a Go guest")
	}
	wasm := sandboxtest.Build(t, "./testdata/steps", "-buildmode=c-shared")
	h, s := &savingHost{testHost: newHost(wasm)}, spec(wasm)
	lines := strings.Repeat("abcdefgh\n", 1000)
	h.blobs["lines"] = []byte(lines)
	s.Inputs = map[string]sandbox.Input{"lines": {Blob: "lines", Size: int64(len(lines))}}
	s.Record, s.Limits.Wall = true, 600_000
	return h, s
}

func resume(t testing.TB, e *engine.Engine, x savedState) (*savingHost, sandbox.Result) {
	h, s := stepping(t)
	h.blobs["shot"] = x.bytes
	s.Every, s.Resume = 1, sandbox.Input{Blob: "shot", Size: int64(len(x.bytes))}
	return h, e.Run(t.Context(), s, h, nil)
}

// TestSteps runs modules that export a step function. The cases are modules that finish immediately, never finish,
// trap, or cannot be snapshotted.
func TestSteps(t *testing.T) {
	p := openPool(t, sandbox.Config{Dir: t.TempDir()})
	setTable := do(i32(0), []byte{0xd0, 0x70}, []byte{0x26, 0}, i32(1))
	for name, tc := range map[string]struct {
		guest guest
		limit func(*sandbox.Limits)
		end   sandbox.End
		error string
		told  string // expected reason for taking no snapshots
	}{
		"one step": {guest: guest{code: i32(0)}, end: sandbox.Exited},
		"for ever": {
			guest: guest{code: i32(1)}, limit: func(l *sandbox.Limits) { l.Wall = 200 }, end: sandbox.TimedOut,
			error: "time limit",
		},
		"for ever, with fuel": {
			guest: guest{code: i32(1)}, limit: func(l *sandbox.Limits) { l.Fuel = 100_000 }, end: sandbox.OverLimit,
			error: "fuel limit",
		},
		"a trap": {guest: guest{code: unreachable}, end: sandbox.Trapped, error: "unreachable"},
		"a table that changes": {guest: guest{code: setTable, tables: 1},
			limit: func(l *sandbox.Limits) { l.Fuel = 100_000 }, end: sandbox.OverLimit,
			told: "changes its tables"},
	} {
		t.Run(name, func(t *testing.T) {
			tc.guest.step = true
			wasm := tc.guest.wasm()
			s, h := spec(wasm), &savingHost{testHost: newHost(wasm)}
			s.Every = 10_000
			if tc.limit != nil {
				tc.limit(&s.Limits)
			}
			res, err := p.Execute(t.Context(), "mallory", s, h)
			if err != nil || res.End != tc.end || !strings.Contains(res.Error, tc.error) {
				t.Errorf("Execute = %+v, %v; want %v, %q", res, err, tc.end, tc.error)
			}
			if !strings.Contains(h.why, tc.told) || tc.told != "" && len(h.snapshots) > 0 {
				t.Errorf("told %q, with %d snapshots; want %q", h.why, len(h.snapshots), tc.told)
			}
		})
	}
}

// A drain is a Host that discards snapshots, so that a benchmark measures only the engine.
type drain struct{ *savingHost }

func (d drain) Create(name string) (io.WriteCloser, error) {
	if name == sandbox.Snapshot {
		return drained{io.Discard}, nil
	}
	return d.savingHost.Create(name)
}

type drained struct{ io.Writer }

func (drained) Close() error { return nil }

// BenchmarkSnapshot resumes a Go guest with 5 MB of memory, takes a new snapshot after one step and finishes. The
// time covers one restore, one save, startup and two steps.
func BenchmarkSnapshot(b *testing.B) {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	e := newEngine(b, false)
	h, s := stepping(b)
	s.Args, s.Every, s.Record = []string{"3", "3"}, 1, false
	e.Run(b.Context(), s, h, nil)
	first := h.snapshots[0].bytes
	var took []time.Duration
	var cpu time.Duration
	for b.Loop() {
		h, _ := stepping(b)
		h.blobs["shot"], s.Resume = first, sandbox.Input{Blob: "shot", Size: int64(len(first))}
		begin, before := time.Now(), threadTime()
		if res := e.Run(b.Context(), s, drain{h}, nil); res.End != sandbox.Exited || len(h.snapshots) != 1 {
			b.Fatalf("%+v\n%s", res, h.out("stderr"))
		}
		took, cpu = append(took, time.Since(begin)), cpu+threadTime()-before
	}
	slices.Sort(took)
	b.ReportMetric(float64(cpu.Microseconds())/1000/float64(b.N), "cpu-ms")
	b.ReportMetric(float64(took[len(took)/2].Microseconds())/1000, "p50-ms")
	b.ReportMetric(float64(len(first))/1e6, "MB")
}

// TestCheckpoint checks that a WASI command can store a checkpoint and restart from it. It also covers invalid
// pointers, a missing checkpoint and corrupt checkpoints.
func TestCheckpoint(t *testing.T) {
	e := newEngine(t, false)
	keep, get := imp{"mesh_job_v1", "checkpoint", []byte{vi32, vi32}, nil}, imp{
		"mesh_job_v1", "restore", []byte{vi32, vi32}, []byte{vi32},
	}
	g := printing(1, "begun")
	g.imports = append(g.imports, keep, get)
	// The guest first makes two calls with invalid pointers. It then restores its checkpoint into the buffer that
	// holds its text, prints that buffer and stores the last 4 bytes as a new checkpoint.
	g.code = do(i32(-4), i32(100), call(2), drop, i32(-4), i32(100), call(1), i32(16), i32(5), call(2), drop,
		g.code, i32(17), i32(4), call(1))
	wasm := g.wasm()
	run := func(kept []byte, record bool) (*savingHost, sandbox.Result) {
		h, s := &savingHost{testHost: newHost(wasm)}, spec(wasm)
		h.blobs["shot"], s.Limits.Wall, s.Record = kept, 600_000, record
		s.Every, s.Resume = 1, sandbox.Input{Blob: "shot", Size: int64(len(kept))}
		return h, e.Run(t.Context(), s, h, nil)
	}
	first, res := run(nil, false)
	if out := first.out("stdout"); out != "begun" || len(first.snapshots) != 1 || res.End != sandbox.Exited {
		t.Fatalf("printed %q, stored %d checkpoints, %+v", out, len(first.snapshots), res)
	}
	again, more := run(first.snapshots[0].bytes, true)
	if out := again.out("stdout"); out != "egunn" || more.End != sandbox.Exited {
		t.Errorf("printed %q after the restart: %+v", out, more)
	}
	if sum := again.snapshots[0].used.Fuel - first.snapshots[0].used.Fuel; sum == 0 || sum > more.Usage.Fuel {
		t.Errorf("%d fuel until its checkpoint, %d in all", sum, more.Usage.Fuel)
	}
	for _, bad := range [][]byte{first.snapshots[0].bytes[:60], []byte("not one")} {
		if _, res := run(bad, false); res.End != sandbox.NodeLost {
			t.Errorf("restored %d bytes of a corrupt checkpoint: %+v", len(bad), res)
		}
	}
}

// A preemptingHost sends a preemption notice after the run's first event.
type preemptingHost struct {
	*savingHost
	leave chan time.Duration
	left  time.Duration
}

func (l *preemptingHost) Leave() <-chan time.Duration { return l.leave }

func (l *preemptingHost) Event(e sandbox.Event) {
	l.savingHost.Event(e)
	select {
	case l.leave <- l.left:
	default: // a notice is already pending
	}
}

// TestPreemption checks how two kinds of module respond to preemption. A module that exports a step function is
// snapshotted and stopped. An ordinary WASI command can read the notice and keeps running.
func TestPreemption(t *testing.T) {
	p := openPool(t, sandbox.Config{Dir: t.TempDir()})
	notice := imp{"mesh_job_v1", "preempt_notice", nil, []byte{vi64}}
	for name, step := range map[string]bool{"step by step": true, "a command": false} {
		t.Run(name, func(t *testing.T) {
			g := printing(1, "here")
			g.imports, g.step = append(g.imports, notice), step
			// A module without a step function polls until it sees the preemption notice.
			g.code = do(g.code, i32(1))
			if !step {
				g.code = do(printing(1, "here").code, []byte{0x03, 0x40}, call(1), i64(0), []byte{0x53, 0x0d, 0, 0x0b})
			}
			wasm := g.wasm()
			h, s := &preemptingHost{
				&savingHost{testHost: newHost(wasm)}, make(chan time.Duration, 1), time.Second,
			}, spec(wasm)
			s.Every, s.Limits.Wall, s.Limits.Output = uint64(time.Hour), 600_000, 1<<30
			res, err := p.Execute(t.Context(), "alice", s, h)
			if step && (err != nil || res.End != sandbox.Cancelled ||
				!strings.Contains(res.Error, "preempted after saving a snapshot") || len(h.snapshots) != 1) {
				t.Errorf("%+v, %v, saved %d times", res, err, len(h.snapshots))
			}
			if !step && (err != nil || res.End != sandbox.Exited) {
				t.Errorf("%+v, %v", res, err)
			}
		})
	}
}

func TestLargeStateGetsNoEarlySnapshot(t *testing.T) {
	const every, flagAt = 20_000_000, 16 // Allocating the large buffer takes most of this fuel.
	const small, large = 1 << 20, 257 << 20
	p := openPool(t, sandbox.Config{Device: "cpu", CPUMemory: 2 * large})
	for size, due := range map[int64]uint64{small: every / 4, large: every} {
		load, store := []byte{0x28, 2, 0}, []byte{0x36, 2, 0}
		ifZero, end := []byte{0x45, 0x04, 0x40}, []byte{0x0b}
		allocateOnce := do(i32(flagAt), load, ifZero, i32(flagAt), i64(size), call(0), store, end)
		wasm := guest{step: true, pages: 1, code: do(allocateOnce, i32(1)),
			imports: []imp{{"mesh_gpu_v1", "alloc", []byte{vi64}, []byte{vi32}}}}.wasm()
		s, h := spec(wasm), &savingHost{testHost: newHost(wasm)}
		s.Every, s.Limits.VRAM, s.Limits.Fuel = every, 0, every+every/8
		res, err := p.Execute(t.Context(), "alice", s, h)
		if err != nil || len(h.snapshots) == 0 {
			t.Fatalf("%d bytes: no snapshot: %+v, %v", size, res, err)
		}
		if first := h.snapshots[0].used.Fuel; first < due || first > due+every/4 {
			t.Errorf("%d bytes: the first snapshot comes after %d fuel, want %d", size, first, due)
		}
	}
}
