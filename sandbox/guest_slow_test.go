//go:build slow

package sandbox_test

import (
	"maps"
	"slices"
	"strings"
	"testing"

	"idlemesh/sandbox"
	"idlemesh/sandbox/sandboxtest"
)

func runGuest(t *testing.T, mode string, change func(*sandbox.Spec)) (sandbox.Result, *testHost) {
	t.Helper()
	if testing.Short() {
		t.Skip("builds a Go guest")
	}
	wasm := sandboxtest.Build(t, "./testdata/guest")
	h := newHost(wasm)
	h.blobs["a"], h.blobs["pack"] = []byte("alpha"), []byte("....beta....")
	s := spec(wasm)
	s.Args, s.Env = []string{mode}, map[string]string{"MESH_SHARD_INDEX": "0"}
	s.Inputs = map[string]sandbox.Input{"a.txt": {Blob: "a", Size: 5}, "dir/b.txt": {Blob: "pack", Offset: 4, Size: 4}}
	if change != nil {
		change(&s)
	}
	res, err := goGuests.Execute(t.Context(), "alice", s, h)
	if err != nil {
		t.Fatal(err)
	}
	return res, h
}

// Slow: It builds the Go guest, and compiles it to machine code.
func TestRepeatable(t *testing.T) {
	first, a := runGuest(t, "repeat", nil)
	_, b := runGuest(t, "repeat", nil)
	if first.End != sandbox.Exited || first.Exit != 0 {
		t.Fatalf("run: %+v\n%s", first, a.out("stderr"))
	}
	for _, name := range slices.Sorted(maps.Keys(a.outs)) {
		if a.out(name) != b.out(name) {
			t.Errorf("%s differs:\n%s\n%s", name, a.out(name), b.out(name))
		}
	}
	if !strings.HasPrefix(a.out("stdout"), "2023-11-14T22:13:20.00") {
		t.Errorf("wrong start time: %s", a.out("stdout"))
	}
	want := []string{"stdout", "out/relative", "out/sub-first", "out/sub/deep/x"}
	if got := a.order; !slices.Equal(got, want) {
		t.Errorf("outputs %q, want %q", got, want)
	}
	_, c := runGuest(t, "repeat", func(s *sandbox.Spec) { s.Seed = []byte(strings.Repeat("s", 32)) })
	if c.out("stdout") == a.out("stdout") {
		t.Error("a different seed gave the same output")
	}
}

// Slow: It builds the Go guest, and compiles it to machine code.
func TestFiles(t *testing.T) {
	res, h := runGuest(t, "files", nil)
	if res.End != sandbox.Exited || res.Exit != 0 || h.out("stdout") != "ok\n" {
		t.Fatalf("run: %+v\n%s", res, h.out("stderr"))
	}
	if len(h.out("out/f")) != 200_004 || h.closed["out/f"] != 1 {
		t.Errorf("out/f has %d bytes, closed %d times", len(h.out("out/f")), h.closed["out/f"])
	}
}

// Slow: It builds the Go guest, and compiles it to machine code.
func TestGuestLimits(t *testing.T) {
	for mode, want := range map[string]string{"many": "limit of files", "hog": "memory limit"} {
		t.Run(mode, func(t *testing.T) {
			res, h := runGuest(t, mode, nil)
			if res.End != sandbox.OverLimit || !strings.Contains(res.Error, want) {
				t.Errorf("run: %+v\n%.300s", res, h.out("stderr"))
			}
		})
	}
}
