//go:build slow

package sandbox_test

import (
	"testing"

	"idlemesh/sandbox"
)

// Slow: it waits for real seconds.
func TestUploadPostponesAllButTheLastSnapshot(t *testing.T) {
	wasm := guest{code: i32(1), step: true}.wasm()
	h := &uploadingHost{savingHost: &savingHost{testHost: newHost(wasm)}, stopping: make(chan struct{})}
	s := spec(wasm)
	s.Every, s.SaveLast, s.Limits.Wall = 10_000_000, true, 600_000
	res := execute(t, openPool(t, sandbox.Config{Dir: t.TempDir()}), s, h)
	if len(h.snapshots) != h.before+1 {
		t.Errorf("%+v with %d snapshots, of which %d came before the upload", res, len(h.snapshots), h.before)
	}
}
