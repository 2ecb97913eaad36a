//go:build slow

package sandbox_test

import (
	"bytes"
	"slices"
	"strings"
	"testing"

	"github.com/fxamacker/cbor/v2"

	"idlemesh/gpu/device"
	"idlemesh/sandbox"
	"idlemesh/sandbox/sandboxtest"
	"idlemesh/sandbox/transcript"
)

// record runs the Go guest and returns its module and its transcript.
func record(t testing.TB, mode string) (wasm, recording []byte, h *testHost) {
	t.Helper()
	wasm = sandboxtest.Build(t, "./testdata/guest")
	h = newHost(wasm)
	h.blobs["a"], h.blobs["pack"] = []byte("alpha"), []byte("....beta....")
	s := spec(wasm)
	s.Args, s.Env, s.Record = []string{mode}, map[string]string{"MESH_SHARD_INDEX": "0"}, true
	s.Inputs = map[string]sandbox.Input{"a.txt": {Blob: "a", Size: 5}, "dir/b.txt": {Blob: "pack", Offset: 4, Size: 4}}
	res, err := goGuests.Execute(t.Context(), "alice", s, h)
	if err != nil || res.End != sandbox.Exited || res.Exit != 0 {
		t.Fatalf("recorded: %+v, %v\n%s", res, err, h.out("stderr"))
	}
	return wasm, []byte(h.out(sandbox.Transcript)), h
}

// Slow: Each of its worker pools compiles the Go guest to machine code.
func TestReplay(t *testing.T) {
	if testing.Short() {
		t.Skip("builds a Go guest")
	}
	auditor := openPool(t, sandbox.Config{Device: device.Replay})
	computes := openPool(t, sandbox.Config{Device: "cpu"})
	t.Run("changed", func(t *testing.T) { replayChanged(t, auditor) })
	t.Run("forged", func(t *testing.T) { replayForged(t, auditor) })
	t.Run("computed", func(t *testing.T) { replayComputed(t, computes) })
	t.Run("segment", func(t *testing.T) { replaySegment(t, auditor, computes) })
	for _, mode := range []string{"repeat", "files", "device"} {
		t.Run(mode, func(t *testing.T) {
			wasm, recording, was := record(t, mode)
			_, second, _ := record(t, mode)
			if !bytes.Equal(recording, second) {
				t.Error("two identical runs have different transcripts")
			}
			is, err := replay(t, auditor, wasm, recording)
			if err != nil {
				t.Fatal(err)
			}
			// The "device" mode also writes a log. The agent creates that output itself, so the order of outputs may
			// vary in this mode.
			if !slices.Equal(was.order, is.order) && mode != "device" {
				t.Errorf("outputs %q, were %q", is.order, was.order)
			}
			for name := range was.outs {
				if is.out(name) != was.out(name) {
					t.Errorf("%s differs:\n%.300q\n%.300q", name, is.out(name), was.out(name))
				}
			}
		})
	}
}

// replayChanged corrupts the transcript and the module in various places and checks that each change is detected.
func replayChanged(t *testing.T, auditor *sandbox.Pool) {
	wasm, recording, _ := record(t, "device")
	for i := 0; i < len(recording); i += 1 + len(recording)/60 {
		changed := slices.Clone(recording)
		changed[i] ^= 1
		if h, err := replay(t, auditor, wasm, changed); err == nil && h.out(sandbox.Transcript) == string(recording) {
			t.Errorf("changing byte %d of the transcript was not detected", i)
		}
	}
	other := append(slices.Clone(wasm), 0, 5, 4, 'm', 'o', 'r', 'e') // a custom section
	if _, err := replay(t, auditor, other, recording); err == nil ||
		!strings.Contains(err.Error(), "different module") {
		t.Errorf("another module: %v", err)
	}
	if _, err := replay(t, auditor, wasm, recording[:len(recording)-40]); err == nil {
		t.Error("a truncated transcript was accepted")
	}
	if _, err := replay(t, auditor, wasm, append(slices.Clone(recording), 1)); err == nil {
		t.Error("a transcript with trailing data was accepted")
	}
}

// replayForged replays well-formed transcripts with one falsified event each, and checks that the error names the
// difference.
func replayForged(t *testing.T, auditor *sandbox.Pool) {
	wasm, recording, _ := record(t, "device")
	for name, tc := range map[string]struct {
		op     transcript.Op
		tamper func(*transcript.Event)
		want   string
	}{
		"fuel": {transcript.Alloc, func(e *transcript.Event) { e.Fuel++ }, "fuel"},
		"question": {
			transcript.Submit, func(e *transcript.Event) { e.Asked[3]++ }, "request differs from the recorded one",
		},
		"handle": {
			transcript.Load, func(e *transcript.Event) { e.Value++ }, "request differs from the recorded one",
		},
		"kind": {transcript.Wait, func(e *transcript.Event) {
			e.Op = transcript.Free
		}, "but free was recorded"},
		"device result": {transcript.Read, func(e *transcript.Event) { e.Data[0]++ }, "output"},
		"short result":  {transcript.Read, func(e *transcript.Event) { e.Data = e.Data[:8] }, "has 8 bytes"},
		"input": {
			transcript.Input, func(e *transcript.Event) { e.Data[0]++ }, "request differs from the recorded one",
		},
		"long input": {transcript.Input, func(e *transcript.Event) { e.Data = make([]byte, 1<<20) }, "bytes"},
		"work": {transcript.End, func(e *transcript.Event) {
			var x sandbox.Ending
			if err := cbor.Unmarshal(e.Data, &x); err != nil {
				t.Fatal(err)
			}
			x.Work += 1000
			e.Data, _ = cbor.Marshal(x)
		}, "work is"},
	} {
		t.Run(name, func(t *testing.T) {
			if _, err := replay(t, auditor, wasm, forge(t, recording, tc.op, tc.tamper)); err == nil ||
				!strings.Contains(err.Error(), tc.want) {
				t.Errorf("replay = %v, want %q", err, tc.want)
			}
		})
	}
}

// replayComputed replays a run on a real device, whose results must match the recorded ones bit for bit.
func replayComputed(t *testing.T, auditor *sandbox.Pool) {
	wasm, recording, was := record(t, "device")
	if _, err := replay(t, auditor, wasm, recording); err == nil {
		t.Error("a recomputing replay succeeded without the inputs")
	}
	is, err := replay(t, auditor, wasm, recording, "a", "alpha", "pack", "....beta....")
	if err != nil || is.out(sandbox.Transcript) != was.out(sandbox.Transcript) {
		t.Fatalf("the same run: %v", err)
	}
	if _, err := replay(t, auditor, wasm, recording, "a", "alphb", "pack", "....beta...."); err == nil ||
		!strings.Contains(err.Error(), "input bytes differ from the actual input") {
		t.Errorf("another input: %v", err)
	}
	tamper := forge(t, recording, transcript.Read, func(e *transcript.Event) { e.Data[0]++ })
	if _, err := replay(t, auditor, wasm, tamper, "a", "alpha", "pack", "....beta...."); err == nil ||
		!strings.Contains(err.Error(), "device result differs from the recomputed one") {
		t.Errorf("forged device result: %v", err)
	}
	tamper = forge(t, recording, transcript.Free, func(e *transcript.Event) { e.Err = "not today" })
	if _, err := replay(t, auditor, wasm, tamper, "a", "alpha", "pack", "....beta...."); err == nil ||
		!strings.Contains(err.Error(), "device call failed, but it succeeds here") {
		t.Errorf("forged device error: %v", err)
	}
}

// replaySegment checks that the transcript contains periodic hashes of device memory, even if the module never reads
// that memory.
func replaySegment(t *testing.T, auditor, computes *sandbox.Pool) {
	wasm, recording, was := record(t, "fill")
	for _, by := range []*sandbox.Pool{auditor, computes} {
		if is, err := replay(t, by, wasm, recording, "a", "alpha", "pack", "....beta...."); err != nil ||
			is.out(sandbox.Transcript) != was.out(sandbox.Transcript) {
			t.Fatalf("the same run: %v", err)
		}
	}
	tamper := forge(t, recording, transcript.State, func(e *transcript.Event) { e.Data[0]++ })
	if _, err := replay(t, computes, wasm, tamper, "a", "alpha", "pack", "....beta...."); err == nil ||
		!strings.Contains(err.Error(), "hash of device memory differs from the recomputed one") {
		t.Errorf("forged memory hash: %v", err)
	}
}
