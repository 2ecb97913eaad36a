// Package trial builds an example module and runs it in the sandbox. Only tests import it.
package trial

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"strings"
	"testing"

	"idlemesh/gpu/kernel"
	"idlemesh/sandbox"
	"idlemesh/sandbox/sandboxtest"
	"idlemesh/sandbox/worker"
)

// A Result holds the outputs and metrics of a run.
type Result struct {
	// Outputs holds stdout, stderr, log, and each file under /out as out/PATH.
	Outputs map[string]string
	Metrics map[string]float64
}

// Run builds the package in the working directory with the given Go build mode, and runs it. It fails the test unless
// the module exits with status 0.
func Run(t *testing.T, mode string, inputs map[string]string, args ...string) Result {
	t.Helper()
	return Prepare(t, mode, inputs)(args...)
}

// Prepare builds the package in the working directory with the given Go build mode, and returns a function that runs
// the module. That function fails the test unless the module exits with status 0. Repeated calls use the same worker.
func Prepare(t *testing.T, mode string, inputs map[string]string) func(args ...string) Result {
	t.Helper()
	return PrepareTB(t, mode, inputs)
}

// PrepareTB builds the package in the working directory, and returns a function that runs the module, as Prepare does.
// It accepts a benchmark as well as a test.
func PrepareTB(t testing.TB, mode string, inputs map[string]string) func(args ...string) Result {
	t.Helper()
	p, s, blobs := prepare(t, ".", mode, inputs)
	return func(args ...string) Result {
		t.Helper()
		s.Args = args
		clear(blobs.outs)
		return execute(t, p, s, blobs)
	}
}

// Serve runs the package in dir as a service until the test ends.
func Serve(t testing.TB, dir string, inputs map[string]string) (call func([]byte) []byte) {
	p, s, blobs := prepare(t, dir, "exe", inputs)
	h, ended := server{blobs, make(chan sandbox.Request, 1)}, make(chan struct{})
	go func() {
		defer close(ended)
		// The error can be ignored, because the returned call function reports an early exit.
		_, _ = p.Execute(t.Context(), "tenant", s, h)
	}()
	t.Cleanup(func() { <-ended })
	return func(b []byte) []byte {
		answer := make(chan []byte, 1)
		h.requests <- sandbox.Request{Body: b, Answer: answer}
		select {
		case b = <-answer:
		case <-ended:
			t.Fatalf("the service has ended: %s", blobs.outs["stderr"])
		}
		return b
	}
}

type server struct {
	host
	requests chan sandbox.Request
}

func (s server) Requests() <-chan sandbox.Request { return s.requests }

func prepare(t testing.TB, dir, mode string, inputs map[string]string) (*sandbox.Pool, sandbox.Spec, host) {
	t.Helper()
	if testing.Short() {
		t.Skip("builds a module")
	}
	module := sandboxtest.Build(t, dir, "-buildmode="+mode)
	blobs := host{blobs: map[string]string{"module": string(module)}, outs: map[string]*bytes.Buffer{}}
	s := sandbox.Spec{Module: blobs.input("module"), Inputs: map[string]sandbox.Input{}, Seed: make([]byte, 32),
		FLOPS: 20e12, Bandwidth: 500e9, Kernels: kernel.LatestVersion}
	for name, text := range inputs {
		blobs.blobs["in/"+name] = text
		s.Inputs[name] = blobs.input("in/" + name)
	}
	ctx, cancel := context.WithCancel(context.Background())
	p, done := sandbox.NewPool(sandbox.Config{Start: worker.InProcess, Dir: t.TempDir(), CPUMemory: 4 << 30}),
		make(chan error, 1)
	go func() { done <- p.Run(ctx) }()
	t.Cleanup(func() {
		cancel()
		if err := <-done; err != nil {
			t.Error(err)
		}
	})
	return p, s, blobs
}

// execute runs a module in the sandbox, and returns its outputs and metrics. It fails the test unless the module exits
// with status 0.
func execute(t testing.TB, p *sandbox.Pool, s sandbox.Spec, blobs host) Result {
	t.Helper()
	res, err := p.Execute(t.Context(), "tenant", s, blobs)
	result := Result{Outputs: map[string]string{}, Metrics: map[string]float64{}}
	for name, b := range blobs.outs {
		result.Outputs[name] = b.String()
	}
	for _, m := range res.Metrics {
		result.Metrics[m.Name] = m.Value
	}
	if err != nil || res.End != sandbox.Exited || res.Exit != 0 {
		t.Fatalf("Execute = %+v, %v\n%s", res, err, result.Outputs["stderr"])
	}
	return result
}

// A host serves blobs from memory and collects the outputs of a run.
type host struct {
	blobs map[string]string
	outs  map[string]*bytes.Buffer
}

func (h host) input(name string) sandbox.Input {
	return sandbox.Input{Blob: name, Size: int64(len(h.blobs[name]))}
}

func (h host) Open(name string) (io.ReaderAt, error) {
	b, ok := h.blobs[name]
	if !ok {
		return nil, fmt.Errorf("unknown blob %s", name)
	}
	return strings.NewReader(b), nil
}

func (h host) Create(name string) (io.WriteCloser, error) {
	h.outs[name] = &bytes.Buffer{}
	return output{h.outs[name]}, nil
}

func (host) Event(sandbox.Event) {}

type output struct{ *bytes.Buffer }

func (output) Close() error { return nil }
