//go:build slow

package wasmbin

import (
	"slices"
	"testing"
)

// Slow: It builds a Go program, and compiles it to machine code.
func TestRewrittenGoProgram(t *testing.T) {
	if testing.Short() {
		t.Skip("builds a Go guest")
	}
	wasm := rewrite(t, hello(t))
	if got := newHarness(t, false).run(t, wasm); got.out != "hello from the sandbox\n" || got.exit != 0 ||
		got.err != "" || got.fuel == 0 {
		t.Errorf("rewritten module: %+v", got)
	}
	if !slices.Equal(wasm, rewrite(t, hello(t))) {
		t.Error("Rewrite is not deterministic")
	}
}
