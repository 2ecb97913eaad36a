package sandbox_test

import (
	"strings"
	"testing"

	"idlemesh/sandbox"
)

// seekingGuest returns a guest that calls fd_tell on stdin in each of two steps and exits with the errno.
func seekingGuest() []byte {
	const load, store, when, end = "\x28\x02\x00", "\x36\x02\x00", "\x04\x40", "\x0b"
	tell := do(i32(0), i32(8), call(0))
	return guest{step: true, imports: []imp{wasi("fd_tell", vi32, vi32), exitWith},
		code: do(i32(0), []byte(load+when), tell, call(1), []byte(end), i32(0), tell, []byte(store), i32(1))}.wasm()
}

// The files come from a commit whose WASI answered fd_tell on stdin differently.
func TestDataOfAnotherWASIIsRefused(t *testing.T) {
	wasm, e := seekingGuest(), newEngine(t, false)
	recording, saved := bytesOf(t, "testdata/legacy.transcript"), bytesOf(t, "testdata/legacy.snapshot")
	for want, tc := range map[string]struct{ replay, resume sandbox.Input }{
		"the transcript was recorded by": {replay: sandbox.Input{Blob: "tape", Size: int64(len(recording))}},
		"the snapshot was taken by":      {resume: sandbox.Input{Blob: "saved", Size: int64(len(saved))}},
	} {
		h, s := newHost(wasm), spec(wasm)
		h.blobs["tape"], h.blobs["saved"] = recording, saved
		s.Record, s.Replay, s.Resume = true, tc.replay, tc.resume
		if res := e.Run(t.Context(), s, h, nil); res.End == sandbox.Exited || !strings.Contains(res.Error, want) {
			t.Errorf("got %+v, want the error %q", res, want)
		}
	}
}
