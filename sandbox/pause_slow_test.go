//go:build slow

package sandbox_test

import (
	"testing"

	"idlemesh/sandbox"
)

// TestResumeAsyncifiedProgram resumes a C program from snapshots taken inside nested calls, on a new engine. At each
// optimisation level, the result must equal that of an uninterrupted run.
//
// Slow: It runs clang and wasm-opt for each optimisation level.
func TestResumeAsyncifiedProgram(t *testing.T) {
	if testing.Short() {
		t.Skip("builds modules")
	}
	for _, level := range []string{"-O0", "-O2"} {
		t.Run(level, func(t *testing.T) {
			wasm := builds("clang-22 --target=wasm32-wasi -Wno-deprecated "+level+
				" -Wall -Wextra -Werror -mexec-model=reactor -Isandbox/guest/c -o OUT/main.wasm wasm-examples/queens/main.c",
				"wasm-opt --asyncify -O2 OUT/main.wasm -o OUT/m.wasm")(t)
			run := func(last savedState) (*savingHost, outcome) {
				h, s := &savingHost{testHost: newHost(wasm)}, spec(wasm)
				h.blobs["shot"], s.Resume = last.bytes, sandbox.Input{Blob: "shot", Size: int64(len(last.bytes))}
				s.Args, s.Every, s.Record = []string{"8"}, 1, true
				return h, h.outcome(t, newEngine(t, false).Run(t.Context(), s, h, nil), last.used)
			}
			h, first := run(savedState{})
			if out := h.out("stdout"); out != "8 queens: 92 ways\n" || len(h.snapshots) != 42 {
				t.Fatalf("%d snapshots %s, and %q", len(h.snapshots), h.why, out)
			}
			for _, i := range []int{0, 20, 41} {
				if _, again := run(h.snapshots[i]); first.diff(again) != "" {
					t.Errorf("resumed from pause %d: %s", i+1, first.diff(again))
				}
			}
		})
	}
}
