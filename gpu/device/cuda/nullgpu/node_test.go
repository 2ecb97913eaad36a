//go:build slow && linux && cgo

package nullgpu_test

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/json"
	"flag"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"testing"

	"idlemesh/gpu/kernel"
	"idlemesh/sandbox"
	"idlemesh/sandbox/sandboxtest"
	"idlemesh/sandbox/worker"
)

var (
	fullSize  = flag.Bool("full-size", false, "upload model files of the real size")
	unchecked = flag.Bool("unchecked", false, "run without the trace that checks need")
	cacheDir  = flag.String("cache", "", "keep the compiled modules in this `directory`")
)

// TestMain lets the test binary act as its own worker process.
func TestMain(m *testing.M) {
	if !slices.Equal(os.Args, sandbox.Args) {
		os.Exit(m.Run())
	}
	if err := worker.Main(context.Background()); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

// A node runs the bundled modules in confined worker processes, on the driver in ../testdata/nullgpu.c.
type node struct {
	pool    *sandbox.Pool
	log     string
	modules map[string]*blob
}

// newNode passes the flags to the compiler of the driver.
func newNode(t testing.TB, flags ...string) *node {
	if _, err := exec.LookPath("gcc"); err != nil {
		t.Skip("gcc is required to build the null GPU's driver")
	}
	dir := t.TempDir()
	n := &node{log: filepath.Join(dir, "units"), modules: map[string]*blob{}}
	execute(t, exec.Command("gcc", append(flags, "-shared", "-fPIC", "-O1", "-w", `-DLOG="`+n.log+`"`,
		"-o", filepath.Join(dir, "libcuda.so.1"), "../testdata/nullgpu.c")...))
	if err := os.WriteFile(n.log, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	t.Setenv("LD_LIBRARY_PATH", dir)
	if dir = *cacheDir; dir == "" {
		dir = t.TempDir()
	}
	n.pool = sandbox.NewPool(sandbox.Config{Device: "cuda:0", Dir: dir, Spares: -1})
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error)
	go func() { done <- n.pool.Run(ctx) }()
	t.Cleanup(func() {
		cancel()
		if err := <-done; err != nil {
			t.Error(err)
		}
	})
	return n
}

func execute(t testing.TB, cmd *exec.Cmd) {
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%v: %v\n%s", cmd.Args, err, out)
	}
}

// module builds an example in the same mode as meshctl does.
func (n *node) module(t testing.TB, name string) *blob {
	if n.modules[name] == nil {
		mode := "c-shared"
		if name == "chat" {
			mode = "exe"
		}
		n.modules[name] = blobOf(sandboxtest.Example(t, name, "-buildmode="+mode))
	}
	return n.modules[name]
}

// A task is one run of a module, and that run's sandbox.Server.
type task struct {
	spec     sandbox.Spec
	blobs    map[string]*blob
	requests chan sandbox.Request
	stderr   bytes.Buffer
}

func (n *node) newTask(t testing.TB, module string, model shape, args ...any) *task {
	k := n.newBareTask(t, module)
	k.spec.Inputs["model"] = k.add(model.file(t, *fullSize))
	for _, a := range args {
		k.spec.Args = append(k.spec.Args, fmt.Sprint(a))
	}
	return k
}

// newBareTask returns a task without inputs or arguments.
func (n *node) newBareTask(t testing.TB, module string) *task {
	k := &task{blobs: map[string]*blob{}, requests: make(chan sandbox.Request, 1), spec: sandbox.Spec{
		Inputs: map[string]sandbox.Input{}, Seed: make([]byte, 32), FLOPS: 20e12, Bandwidth: 500e9,
		Limits: sandbox.Limits{Memory: 1 << 30},
	}}
	if !*unchecked {
		k.spec.Trace = &sandbox.Tracing{}
	}
	k.spec.Module = k.add(n.module(t, module))
	if version := kernel.RequestedVersion(n.module(t, module).head); version > kernel.BaseVersion {
		k.spec.Kernels = version
	}
	return k
}

func (k *task) add(b *blob) sandbox.Input {
	name := fmt.Sprintf("%x", sha256.Sum256(b.head))
	k.blobs[name] = b
	return sandbox.Input{Blob: name, Size: b.size}
}

func (k *task) Open(name string) (io.ReaderAt, error) { return k.blobs[name], nil }
func (k *task) Event(sandbox.Event)                   {}
func (k *task) Requests() <-chan sandbox.Request      { return k.requests }

func (k *task) Create(name string) (io.WriteCloser, error) {
	if name == "stderr" {
		return nopCloser{&k.stderr}, nil
	}
	return nopCloser{io.Discard}, nil
}

type nopCloser struct{ io.Writer }

func (nopCloser) Close() error { return nil }

// run runs a task in a new worker, and returns the units of work that the driver has counted.
func (n *node) run(ctx context.Context, k *task) (units []unit, err error) {
	if err := os.Truncate(n.log, 0); err != nil {
		return nil, err
	}
	defer n.pool.StopTenantWorkers()
	res, err := n.pool.Execute(ctx, "tenant", k.spec, k)
	if ctx.Err() == nil && (err != nil || res.End != sandbox.Exited || res.Exit != 0) {
		return nil, fmt.Errorf("the task %v with status %d (%v): %s%s", res.End, res.Exit, err, res.Error, &k.stderr)
	}
	log, err := os.ReadFile(n.log)
	for line := range bytes.Lines(log) {
		var u unit
		if err := json.Unmarshal(line, &u); err != nil {
			return nil, err
		}
		units = append(units, u)
	}
	return units, err
}
