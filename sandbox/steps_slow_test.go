//go:build slow

package sandbox_test

import (
	"errors"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"fmt"
	"idlemesh/sandbox"
	"slices"
)

// TestPrimes resumes the primes example from a snapshot in three languages. AssemblyScript compiles slowly and needs
// IDLEMESH_RUNS.
//
// Slow: It builds and compiles the example in each language.
func TestPrimes(t *testing.T) {
	if testing.Short() {
		t.Skip("builds modules")
	}
	e := newEngine(t, false)
	all := map[string]sample{
		"Go": {build: buildsGo("../wasm-examples/primes", "-buildmode=c-shared")},
		"C": {
			build: builds("clang-22 --target=wasm32-wasi -O2 -mexec-model=reactor -o OUT/m.wasm wasm-examples/primes/c/main.c"),
		},
	}
	if slowRuns() > 0 {
		all["AssemblyScript"] = sample{
			build: builds("asc wasm-examples/primes/assemblyscript/main.ts -O --use " +
				"abort=sandbox/guest/assemblyscript/wasi/aborted -o OUT/m.wasm"),
		}
	}
	for name, x := range all {
		t.Run(name, func(t *testing.T) {
			wasm := x.build(t)
			run := func(resume []byte) *savingHost {
				h, s := &savingHost{testHost: newHost(wasm)}, spec(wasm)
				s.Limits.Wall = 600_000
				s.Every, s.Resume = 1, sandbox.Input{Blob: "shot", Size: int64(len(resume))}
				h.blobs["shot"] = resume
				res := e.Run(t.Context(), s, h, nil)
				if out := h.out("stdout"); res.End != sandbox.Exited ||
					!strings.HasSuffix(out, "\nbelow 1000000 there are 78498\n") || strings.Count(out, "\n") != 10 {
					t.Fatalf("%+v\n%s%s", res, out, h.out("stderr"))
				}
				return h
			}
			h := run(nil)
			if len(h.snapshots) != 9 {
				t.Fatalf("%d snapshots, %s", len(h.snapshots), h.why)
			}
			run(h.snapshots[5].bytes)
		})
	}
}

// TestKilledSteps kills a run's worker at random moments and resumes from the last snapshot each time. The result
// must equal that of an uninterrupted run. IDLEMESH_KILLS sets the number of kills.
//
// Slow: It compiles a Go guest in a pool of its own, and restarts worker processes.
func TestKilledSteps(t *testing.T) {
	kills, err := strconv.Atoi(os.Getenv("IDLEMESH_KILLS"))
	if err != nil {
		kills = 2
	}
	p := openPool(t, sandbox.Config{Dir: filepath.Join(t.TempDir(), "cache")})
	run := func(last savedState, kill int) (*savingHost, sandbox.Result, error) {
		h, s := stepping(t)
		h.blobs["shot"], s.Args, s.Every = last.bytes, []string{"40"}, 1
		s.Resume = sandbox.Input{Blob: "shot", Size: int64(len(last.bytes))}
		h.eventCh = make(chan sandbox.Event)
		done := make(chan struct{})
		go func() {
			defer close(done)
			for e := range h.eventCh {
				if kill--; kill == 0 && e.Kind != 0 {
					for _, id := range p.Processes() {
						if w, err := os.FindProcess(id); err == nil {
							_ = w.Kill() // the worker may have exited already
						}
					}
				}
			}
		}()
		res, err := p.Execute(t.Context(), "alice", s, h)
		close(h.eventCh)
		<-done
		return h, res, err
	}
	h, res, err := run(savedState{}, 0)
	if err != nil {
		t.Fatal(err)
	}
	first := h.outcome(t, res, sandbox.Usage{})
	var last savedState
	for n := 0; ; {
		kill := 0
		if n < kills {
			kill = 1 + rand.IntN(20)
		}
		h, res, err := run(last, kill)
		if err == nil {
			if d := first.diff(h.outcome(t, res, last.used)); d != "" {
				t.Fatalf("after %d kills: %s", n, d)
			}
			if n >= kills {
				return
			}
			// The run finished before it was killed often enough, so start it again from the beginning.
			last = savedState{}
			continue
		}
		if !errors.Is(err, sandbox.ErrWorkerLost) {
			t.Fatal(err)
		}
		n++
		if len(h.snapshots) > 0 {
			last = h.snapshots[len(h.snapshots)-1]
		}
	}
}

// outcome returns the run's outputs without snapshots, and the sum of the run's usage and the given earlier usage.
func (h *savingHost) outcome(t *testing.T, res sandbox.Result, before sandbox.Usage) outcome {
	t.Helper()
	if res.End != sandbox.Exited || res.Exit != 0 {
		t.Fatalf("run: %+v\n%.2000s", res, h.out("stderr"))
	}
	d := outcome{
		res.Usage.Fuel + before.Fuel, res.Usage.Work + before.Work,
		map[string]string{"metrics": fmt.Sprint(res.Metrics)},
	}
	for name := range h.outs {
		if name != sandbox.Snapshot {
			d.outs[name] = h.out(name)
		}
	}
	for _, e := range h.events {
		if e.Kind == sandbox.Log {
			d.outs["log"] += e.Text + "\n"
		}
	}
	return d
}

// TestResume takes a snapshot after each step and resumes from each snapshot in another engine. Outputs, fuel and
// transcript must equal those of an uninterrupted run.
//
// Slow: It compiles a Go guest of its own, and runs it again from every snapshot.
func TestResume(t *testing.T) {
	h, s := stepping(t)
	first := func() outcome {
		res := newEngine(t, false).Run(t.Context(), s, h, nil)
		return h.outcome(t, res, sandbox.Usage{})
	}()
	h, s = stepping(t)
	s.Every = 1
	res := newEngine(t, false).Run(t.Context(), s, h, nil)
	if d := first.diff(h.outcome(t, res, sandbox.Usage{})); d != "" {
		t.Fatalf("snapshots change the run: %s", d)
	}
	if len(h.snapshots) != 7 {
		t.Fatalf("%d snapshots, %s", len(h.snapshots), h.why)
	}
	e := newEngine(t, false)
	for i, x := range h.snapshots {
		t.Run(fmt.Sprint("step ", i+1), func(t *testing.T) {
			again, res := resume(t, e, x)
			if d := first.diff(again.outcome(t, res, x.used)); d != "" {
				t.Errorf("resumed: %s", d)
			}
			if res.Usage.Fuel >= first.fuel || len(again.snapshots) != 6-i {
				t.Errorf("%d fuel of %d, and %d snapshots more", res.Usage.Fuel, first.fuel, len(again.snapshots))
			}
			if len(again.snapshots) > 0 && !slices.Equal(again.snapshots[0].bytes, h.snapshots[i+1].bytes) {
				t.Error("the next snapshot differs from that of the original run")
			}
		})
	}
}

// TestForgedSnapshot flips bits in a snapshot's state, as a malicious node could. The engine may reject the snapshot
// or run it, but must not panic.
//
// Slow: It compiles a Go guest of its own, and runs it again for each flipped bit.
func TestForgedSnapshot(t *testing.T) {
	h, s := stepping(t)
	s.Every = 1
	newEngine(t, false).Run(t.Context(), s, h, nil)
	good, e := h.snapshots[0], newEngine(t, false)
	const state = 3000 // approximate size of the encoded State in bytes
	for i := 0; i < state; i += 101 {
		x := savedState{slices.Clone(good.bytes), good.used}
		x.bytes[i] ^= 1 << (i % 8)
		h, s := stepping(t)
		h.blobs["shot"] = x.bytes
		s.Resume, s.Limits.Wall, s.Limits.Fuel = sandbox.Input{Blob: "shot", Size: int64(len(x.bytes))},
			300, 100_000_000
		if res := e.Run(t.Context(), s, h, nil); res.End == 0 || strings.Contains(res.Error, "engine:") {
			t.Errorf("byte %d: %+v", i, res)
		}
	}
}
