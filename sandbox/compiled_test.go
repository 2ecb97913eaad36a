package sandbox_test

import (
	"bytes"
	"context"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"idlemesh/sandbox"
	"idlemesh/sandbox/internal/sharedcode"
)

// large returns a module that is large enough to be compiled in a separate process.
func large() []byte {
	g := printing(1, "hello")
	g.data += strings.Repeat("x", 65_000)
	return append(g.wasm(), section(0, do(text("padding"), make([]byte, 4096)))...)
}

// TestCompiledOnce checks that a large module is compiled once, in a separate process, and that only later workers of
// the same tenant reuse it.
func TestCompiledOnce(t *testing.T) {
	dir := t.TempDir()
	wasm := large()
	broken := append(wasm[:len(wasm):len(wasm)], 99)
	for _, tc := range []struct {
		tenant  string
		wasm    []byte
		end     sandbox.End
		workers int32 // processes started for two runs
	}{
		{"alice", wasm, sandbox.Exited, 2},
		{"alice", wasm, sandbox.Exited, 1},
		{"bob", wasm, sandbox.Exited, 2},
		{"bob", broken, sandbox.BadModule, 3},
	} {
		var started atomic.Int32
		p := sandbox.NewPool(sandbox.Config{Dir: dir, Start: func(ctx context.Context) (*sandbox.Process, error) {
			started.Add(1)
			return sandbox.Reexec(ctx)
		}})
		for range 2 {
			h := newHost(tc.wasm)
			res, err := p.Execute(t.Context(), tc.tenant, spec(tc.wasm), h)
			if err != nil || res.End != tc.end || res.End == sandbox.Exited && h.out("stdout") != "hello" {
				t.Errorf("%s: %+v, %v, %q", tc.tenant, res, err, h.out("stdout"))
			}
		}
		if n := started.Load(); n != tc.workers {
			t.Errorf("%s needed %d workers, want %d", tc.tenant, n, tc.workers)
		}
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		if err := p.Run(ctx); err != nil {
			t.Error(err)
		}
	}
}

func TestModulesThatDifferOnlyInDataShareMachineCode(t *testing.T) {
	t.Setenv(sharedcode.Variable, "")
	dir := t.TempDir()
	p := sandbox.NewPool(sandbox.Config{Dir: dir})
	var files []fs.FileInfo
	for _, test := range []struct {
		tenant, word string
		fd           int64
	}{{"alice", "hello", 1}, {"alice", "world", 1}, {"bob", "world", 1}, {"alice", "world", 2}} {
		g := printing(test.fd, test.word)
		g.data += strings.Repeat("x", 65_000)
		wasm := append(g.wasm(), section(0, do(text(test.word), make([]byte, 4096)))...)
		h := newHost(wasm)
		res, err := p.Execute(t.Context(), test.tenant, spec(wasm), h)
		if printed := h.out("stdout") + h.out("stderr"); err != nil || printed != test.word {
			t.Errorf("%+v prints %q: %+v, %v", test, printed, res, err)
		}
	}
	paths, _ := filepath.Glob(filepath.Join(dir, "[0-9a-f]*", "*", "*", "*"))
	for _, path := range paths {
		info, err := os.Stat(path)
		if err == nil && !slices.ContainsFunc(files, func(other fs.FileInfo) bool { return os.SameFile(info, other) }) {
			files = append(files, info)
		}
	}
	if len(paths) != 4 || len(files) != 3 {
		t.Errorf("%d entries have %d files of machine code, want 4 and 3", len(paths), len(files))
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if err := p.Run(ctx); err != nil {
		t.Error(err)
	}
}

// A watchedHost notes when its run begins, because only the run itself asks for the channel that stops it.
type watchedHost struct {
	*testHost
	runs, lateReads *atomic.Int32
}

func (h watchedHost) Stopping() <-chan struct{} {
	h.runs.Add(1)
	return nil
}

func (h watchedHost) Open(name string) (io.ReaderAt, error) {
	h.lateReads.Add(h.runs.Load())
	return h.testHost.Open(name)
}

func TestModuleIsLoadedBeforeItsRunBegins(t *testing.T) {
	p := sandbox.NewPool(sandbox.Config{Dir: t.TempDir()})
	wasm := large()
	h := watchedHost{newHost(wasm), new(atomic.Int32), new(atomic.Int32)}
	res, err := p.Execute(t.Context(), "alice", spec(wasm), h)
	if err != nil || res.End != sandbox.Exited || h.runs.Load() != 1 || h.lateReads.Load() != 0 {
		t.Errorf("%+v, %v, with %d runs and %d reads during them", res, err, h.runs.Load(), h.lateReads.Load())
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if err := p.Run(ctx); err != nil {
		t.Error(err)
	}
}

// A slowHost blocks in Open until the test releases it.
type slowHost struct {
	*testHost
	asked, goOn chan struct{}
}

func (h slowHost) Open(name string) (io.ReaderAt, error) {
	close(h.asked)
	<-h.goOn
	return h.testHost.Open(name)
}

// TestClosedWhileCompiling checks that closing a pool also stops a running compiler process.
func TestClosedWhileCompiling(t *testing.T) {
	p := sandbox.NewPool(sandbox.Config{Dir: t.TempDir()})
	wasm := large()
	h := slowHost{newHost(wasm), make(chan struct{}), make(chan struct{})}
	done := make(chan error, 1)
	go func() {
		_, err := p.Execute(t.Context(), "alice", spec(wasm), h)
		done <- err
	}()
	<-h.asked
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if err := p.Run(ctx); err != nil { // Run waits for every process
		t.Error(err)
	}
	close(h.goOn)
	if err := <-done; !errors.Is(err, sandbox.ErrWorkerLost) {
		t.Errorf("Execute = %v, want a lost worker", err)
	}
}

func TestEraseDeletesCompiledModulesAndTheirLinks(t *testing.T) {
	dir, wasm := t.TempDir(), large()
	p := sandbox.NewPool(sandbox.Config{Dir: dir})
	files := func() (n int) {
		_ = filepath.WalkDir(dir, func(_ string, d fs.DirEntry, err error) error {
			if err == nil && !d.IsDir() {
				n++
			}
			return nil
		})
		return n
	}
	if _, err := p.Execute(t.Context(), "alice", spec(wasm), newHost(wasm)); err != nil || files() < 2 {
		t.Errorf("Execute = %v and left %d files, want a compiled module and its link", err, files())
	}
	if err := p.Erase("alice"); err != nil || files() > 0 || len(p.Processes()) > 0 {
		t.Errorf("Erase = %v and left %d files and %d workers", err, files(), len(p.Processes()))
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if err := p.Run(ctx); err != nil {
		t.Error(err)
	}
}

func TestPoolsOfTestsShareMachineCode(t *testing.T) {
	shared := t.TempDir()
	t.Setenv(sharedcode.Variable, shared)
	wasm := large()
	// This function runs the module in a new home, and returns the machine code in that home's cache.
	runInNewHome := func() []byte {
		home, h := t.TempDir(), newHost(wasm)
		res, err := openPool(t, sandbox.Config{Dir: home}).Execute(t.Context(), "alice", spec(wasm), h)
		if err != nil || h.out("stdout") != "hello" {
			t.Fatalf("%+v, %v", res, err)
		}
		return bytesOf(t, machineCodeIn(t, home))
	}
	// wazero ignores trailing bytes, so they tell a copy from a new compilation.
	marked := append(runInNewHome(), "marked"...)
	if err := os.WriteFile(machineCodeIn(t, shared), marked, 0o600); err != nil {
		t.Fatal(err)
	}
	if !bytes.Equal(runInNewHome(), marked) {
		t.Error("the second home compiled the module again")
	}
	t.Setenv(sharedcode.Variable, "")
	if bytes.Equal(runInNewHome(), marked) {
		t.Error("a pool used shared code without the variable")
	}
}

func machineCodeIn(t *testing.T, cache string) (path string) {
	paths, err := filepath.Glob(filepath.Join(cache, "*", "*", "wazero-*", "*"))
	if len(paths) == 0 {
		t.Fatalf("%s holds no machine code: %v", cache, err)
	}
	return paths[0]
}
