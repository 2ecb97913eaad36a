package sandbox_test

import (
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

// TestLegacyWASI checks that a transcript and a snapshot without a WASI version can still be replayed and resumed.
// The test files must not be regenerated, because they stand for data that users have already stored.
func TestLegacyWASI(t *testing.T) {
	const nosys, spipe = 52, 70
	wasm, e := seekingGuest(), newEngine(t, false)
	recording, saved := bytesOf(t, "testdata/legacy.transcript"), bytesOf(t, "testdata/legacy.snapshot")
	for name, tc := range map[string]struct {
		replay, resume sandbox.Input
		exit           uint32
	}{
		"anew":     {exit: spipe},
		"replayed": {replay: sandbox.Input{Blob: "tape", Size: int64(len(recording))}, exit: nosys},
		"resumed":  {resume: sandbox.Input{Blob: "saved", Size: int64(len(saved))}, exit: nosys},
	} {
		h, s := newHost(wasm), spec(wasm)
		h.blobs["tape"], h.blobs["saved"] = recording, saved
		s.Record, s.Replay, s.Resume = true, tc.replay, tc.resume
		res, legacy := e.Run(t.Context(), s, h, nil), tc.exit == nosys
		if same := h.out(sandbox.Transcript) == string(recording); res.End != sandbox.Exited || res.Exit != tc.exit ||
			res.LegacyWASI != legacy || same != legacy {
			t.Errorf("%s: %+v, the same transcript: %v; want exit code %d", name, res, same, tc.exit)
		}
	}
}
