//go:build slow

package sandbox_test

import (
	"context"
	"strings"
	"sync"
	"testing"

	"idlemesh/sandbox"
)

// everyImport lists each host function that a module may import.
func everyImport() []imp {
	var all []imp
	for _, f := range sandbox.HostFuncs {
		all = append(all, imp{f.Module, f.Name, f.Params, f.Results})
	}
	for name, sig := range sandbox.WASI {
		params, results, _ := strings.Cut(sig, ">")
		all = append(all, imp{"wasi_snapshot_preview1", name, []byte(params), []byte(results)})
	}
	return all
}

// constant returns an instruction that pushes n as type t.
func constant(t byte, n int64) []byte {
	switch t {
	case vi64:
		return i64(n)
	case vf64:
		return []byte{0x44, 0, 0, 0, 0, 0, 0, 0xf8, 0x7f} // NaN
	}
	return i32(int64(int32(n)))
}

// TestHostilePointers calls every host function with null, huge and out-of-bounds arguments. The worker must survive
// all of them.
//
// Slow: This campaign compiles a module for each host function and combination of arguments.
func TestHostilePointers(t *testing.T) {
	var mu sync.Mutex
	starts := 0
	p := openPool(t, sandbox.Config{Spares: 1, Start: func(ctx context.Context) (*sandbox.Process, error) {
		mu.Lock()
		defer mu.Unlock()
		starts++
		return sandbox.Reexec(ctx)
	}})
	values := []int64{0, 1, 3, 65_530, 1 << 20, 1<<31 - 1, -1, -1 << 31, -1 << 63}
	if testing.Short() {
		values = []int64{0, 65_530, -1}
	}
	for _, f := range everyImport() {
		for first, a := range values {
			for _, b := range values[first%3:] {
				g := guest{imports: []imp{f}, data: "data"}
				for i, pt := range f.params {
					g.code = append(g.code, constant(pt, []int64{a, b}[min(i, 1)])...)
				}
				g.code = append(g.code, call(0)...)
				if len(f.results) > 0 {
					g.code = append(g.code, drop...)
				}
				s := spec(g.wasm())
				if f.name == "poll_oneoff" { // poll_oneoff may legitimately sleep for a long time
					s.Limits.Wall = 1000
				}
				h := serviceHost{newHost(g.wasm()), make(chan sandbox.Request, 1)}
				h.requests <- sandbox.Request{Body: []byte("a request, for next_request"), Answer: make(chan []byte, 1)}
				res, err := p.Execute(t.Context(), "mallory", s, h)
				if err != nil || res.End == sandbox.BadModule ||
					res.End == sandbox.TimedOut && f.name != "poll_oneoff" {
					t.Errorf("%s.%s(%d, %d…) = %+v, %v", f.module, f.name, a, b, res, err)
				}
			}
		}
	}
	mu.Lock()
	defer mu.Unlock()
	if starts > 2 {
		t.Errorf("%d workers were needed, want 1 and a spare", starts)
	}
}
