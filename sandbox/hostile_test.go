package sandbox_test

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"idlemesh/sandbox"
	"idlemesh/sandbox/worker"
)

// reporting returns a guest that executes the given instructions. The guest imports the log, metric and progress
// functions, and has the text "tokens" at address 0.
func reporting(code []byte) guest {
	return guest{data: "tokens", code: code, imports: []imp{
		{"mesh_job_v1", "log", []byte{vi32, vi32, vi32}, nil},
		{"mesh_job_v1", "metric", []byte{vi32, vi32, vf64}, nil},
		{"mesh_job_v1", "progress", []byte{vi64, vi64, vi32, vi32}, nil},
	}}
}

func TestReports(t *testing.T) {
	p := openPool(t, sandbox.Config{})
	two := []byte{0x44, 0, 0, 0, 0, 0, 0, 0, 0x40}
	g := reporting(do(i32(2), i32(0), i32(6), call(0), i32(0), i32(6), two, call(1), i64(3), i64(4),
		i32(0), i32(6), call(2)))
	h := newHost(g.wasm())
	res, err := p.Execute(t.Context(), "alice", spec(g.wasm()), h)
	if err != nil || len(res.Metrics) != 1 || res.Metrics[0] != (sandbox.Metric{Name: "tokens", Value: 2}) {
		t.Fatalf("Execute = %+v, %v", res, err)
	}
	if got := h.out("log"); got != "warn tokens\n" || h.closed["log"] != 1 {
		t.Errorf("log = %q", got)
	}
	want := []sandbox.Event{{Kind: sandbox.Log, Level: sandbox.Warn, Text: "tokens"},
		{Kind: sandbox.Reported, Text: "tokens", Value: 2},
		{Kind: sandbox.Progress, Done: 3, Total: 4, Text: "tokens"}}
	if fmt.Sprint(h.events) != fmt.Sprint(want) {
		t.Errorf("events %+v, want %+v", h.events, want)
	}
}

// TestEventsAreRateLimited checks that the number of events stays bounded when a guest sends reports in an endless
// loop.
func TestEventsAreRateLimited(t *testing.T) {
	p := openPool(t, sandbox.Config{})
	for name, code := range map[string][]byte{
		"log":      do(i32(2), i32(0), i32(6), call(0)),
		"progress": do(i64(3), i64(4), i32(0), i32(6), call(2)),
		"metric":   do(i32(0), i32(6), []byte{0x44, 0, 0, 0, 0, 0, 0, 0, 0x40}, call(1)),
	} {
		t.Run(name, func(t *testing.T) {
			g := reporting(forever(code))
			h := newHost(g.wasm())
			s := spec(g.wasm())
			s.Limits.Wall = 500
			res, err := p.Execute(t.Context(), "alice", s, h)
			if err != nil || res.End != sandbox.TimedOut {
				t.Fatalf("Execute = %+v, %v", res, err)
			}
			if n := len(h.events); n > 3000 {
				t.Errorf("%d events in half a second", n)
			}
		})
	}
}

// TestTenantsNeverShare checks that a worker is never reused for another tenant, even when there are fewer slots than
// tenants.
func TestTenantsNeverShare(t *testing.T) {
	const tenants = 5
	var mu sync.Mutex
	starts := 0
	p := sandbox.NewPool(sandbox.Config{Slots: 2, Start: func(ctx context.Context) (*sandbox.Process, error) {
		mu.Lock()
		defer mu.Unlock()
		starts++
		return worker.InProcess(ctx)
	}})
	wasm := printing(1, "hello").wasm()
	var all sync.WaitGroup
	for i := range tenants {
		all.Go(func() {
			res, err := p.Execute(t.Context(), fmt.Sprint("tenant ", i), spec(wasm), newHost(wasm))
			if err != nil || res.End != sandbox.Exited {
				t.Errorf("Execute = %+v, %v", res, err)
			}
		})
	}
	all.Wait()
	mu.Lock()
	if starts != tenants {
		t.Errorf("%d workers for %d tenants", starts, tenants)
	}
	mu.Unlock()
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if err := p.Run(ctx); err != nil {
		t.Errorf("Run = %v", err)
	}
	if _, err := p.Execute(t.Context(), "late", spec(wasm), newHost(wasm)); err == nil {
		t.Error("Execute succeeded on a closed pool")
	}
}

// TestSlowHostDoesNotBlockOtherRuns checks that a run with a slow Host does not block other runs in the same worker.
func TestSlowHostDoesNotBlockOtherRuns(t *testing.T) {
	p := openPool(t, sandbox.Config{Slots: 8})
	flood := flooding(printing(1, strings.Repeat("x", 5000))).wasm()
	slow := newHost(flood)
	slow.eventCh = make(chan sandbox.Event)
	done := make(chan sandbox.Result, 1)
	go func() {
		s := spec(flood)
		s.Limits.Output = 4 << 20
		res, err := p.Execute(t.Context(), "alice", s, slow)
		if err != nil {
			t.Error(err)
		}
		done <- res
	}()
	<-slow.eventCh
	wasm := printing(1, "hello").wasm()
	var all sync.WaitGroup
	for range 7 {
		all.Go(func() {
			for range 20 {
				h := newHost(wasm)
				if res, err := p.Execute(t.Context(), "alice", spec(wasm), h); err != nil ||
					h.out("stdout") != "hello" {
					t.Errorf("Execute = %+v, %v", res, err)
				}
			}
		})
	}
	all.Wait()
	go func() {
		for range slow.eventCh {
		}
	}()
	if res := <-done; res.End != sandbox.OverLimit {
		t.Errorf("run with the slow host: %+v, want OverLimit", res)
	}
	close(slow.eventCh)
}

func read(t testing.TB, dir, name string) []byte {
	t.Helper()
	b, err := os.ReadFile(filepath.Join(dir, "models", name))
	if err != nil {
		t.Skip(err)
	}
	return b
}
