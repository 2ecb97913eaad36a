package sandbox_test

import (
	"errors"
	"path/filepath"
	"testing"

	"idlemesh/sandbox"
	"idlemesh/sandbox/worker"
)

const (
	appenderSteps, appenderWrites, appenderBytes = 3, 40, 65_000
	// tinyWorker is a Config.Memory that leaves 1 MiB for files, which is less than one step of the appender writes.
	tinyWorker = sandbox.FileShare << 20
)

// appender returns a module whose steps append its memory to /out/x. That memory holds the number of the write.
func appender() []byte {
	const pathAt, fdAt, vectorAt, countAt, resultAt = 16, 100, 104, 200, 204
	const root, create, appends = 3, 1, 1
	load, store, add, isLess := []byte{0x28, 2, 0}, []byte{0x36, 2, 0}, []byte{0x6a}, []byte{0x49}
	g := printing(1, "out/x")
	g.step = true
	g.imports = append(g.imports, imp{"wasi_snapshot_preview1", "path_open",
		[]byte{vi32, vi32, vi32, vi32, vi32, vi64, vi64, vi32, vi32}, []byte{vi32}})
	g.code = do(i32(root), i32(0), i32(pathAt), i32(5), i32(create), i64(-1), i64(-1), i32(appends), i32(fdAt),
		call(1), drop, i32(vectorAt+4), i32(appenderBytes), store)
	for range appenderWrites {
		g.code = do(g.code, i32(countAt), i32(countAt), load, i32(1), add, store,
			i32(fdAt), load, i32(vectorAt), i32(1), i32(resultAt), call(0), drop)
	}
	g.code = do(g.code, i32(countAt), load, i32(appenderSteps*appenderWrites), isLess)
	return g.wasm()
}

func runAppender(t *testing.T, p *sandbox.Pool, snapshot []byte) (*savingHost, sandbox.Result, error) {
	wasm := appender()
	h, s := &savingHost{testHost: newHost(wasm)}, spec(wasm)
	h.blobs["shot"] = snapshot
	s.Resume = sandbox.Input{Blob: "shot", Size: int64(len(snapshot))}
	s.Every = 1
	s.Limits.Output = 16 << 20
	res, err := p.Execute(t.Context(), "alice", s, h)
	return h, res, err
}

// A checker with another amount of memory must arrive at the same fuel and files.
func TestSpilledFilesEqualThoseInMemory(t *testing.T) {
	want, inMemory, err := runAppender(t, openPool(t, sandbox.Config{Start: worker.InProcess}), nil)
	if size := len(want.out("out/x")); err != nil || size != appenderSteps*appenderWrites*appenderBytes {
		t.Fatalf("in memory: %d bytes, %+v, %v", size, inMemory, err)
	}
	dir := t.TempDir()
	tiny := openPool(t, sandbox.Config{Start: worker.InProcess, Memory: tinyWorker, Dir: dir})
	got, spilled, err := runAppender(t, tiny, nil)
	if err != nil || got.out("out/x") != want.out("out/x") || spilled.Usage.Fuel != inMemory.Usage.Fuel {
		t.Fatalf("spilled: %d bytes, %+v, %v", len(got.out("out/x")), spilled, err)
	}
	if len(got.snapshots) == 0 {
		t.Fatalf("no snapshot: %s", got.why)
	}
	resumed, res, err := runAppender(t, tiny, got.snapshots[len(got.snapshots)-1].bytes)
	if err != nil || resumed.out("out/x") != want.out("out/x") {
		t.Errorf("resumed: %d bytes, %+v, %v", len(resumed.out("out/x")), res, err)
	}
	if left, _ := filepath.Glob(filepath.Join(dir, "*", "spill-*")); len(left) > 0 {
		t.Errorf("the runs have left %q", left)
	}
}

func TestFullDiskIsTheNodesFailure(t *testing.T) {
	errFull := errors.New("the disk is full")
	full := func(int64) error { return errFull }
	p := openPool(t, sandbox.Config{Start: worker.InProcess, Memory: tinyWorker, Space: full})
	if _, res, err := runAppender(t, p, nil); !errors.Is(err, errFull) {
		t.Errorf("Execute = %+v, %v, want the disk's error", res, err)
	}
}
