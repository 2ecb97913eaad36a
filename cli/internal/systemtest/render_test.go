//go:build slow && linux

package systemtest

import (
	"bytes"
	"context"
	"image/png"
	"io"
	"testing"

	"idlemesh/cli/internal/jobspec"
	"idlemesh/cli/internal/term"
	"idlemesh/gpu/kernel"
	"idlemesh/sandbox"
	"idlemesh/sandbox/worker"
)

// A renderHost serves the module, and keeps its picture.
type renderHost struct {
	module  []byte
	picture bytes.Buffer
	log     io.Writer
}

func (h *renderHost) Open(string) (io.ReaderAt, error) { return bytes.NewReader(h.module), nil }

func (h *renderHost) Event(sandbox.Event) {}

func (h *renderHost) Create(name string) (io.WriteCloser, error) {
	if name == "out/picture.png" {
		return nopCloser{&h.picture}, nil
	}
	return nopCloser{h.log}, nil
}

type nopCloser struct{ io.Writer }

func (nopCloser) Close() error { return nil }

func renderOn(t *testing.T, module []byte, device string) []byte {
	pool := sandbox.NewPool(sandbox.Config{Start: worker.InProcess, Dir: t.TempDir(), Device: device, Spares: -1})
	ctx, cancel := context.WithCancel(t.Context())
	stopped := make(chan error)
	go func() { stopped <- pool.Run(ctx) }()
	defer func() {
		cancel()
		<-stopped
	}()
	h := &renderHost{module: module, log: t.Output()}
	result, err := pool.Execute(ctx, "tenant", sandbox.Spec{
		Module: sandbox.Input{Blob: "render", Size: int64(len(module))}, Args: []string{"-samples", "12"},
		Seed: make([]byte, 32), FLOPS: 20e12, Bandwidth: 500e9, Kernels: kernel.RequestedVersion(module),
	}, h)
	if err != nil || result.End != sandbox.Exited || result.Exit != 0 {
		t.Fatalf("on %s: %+v, %v", device, result, err)
	}
	return h.picture.Bytes()
}

// Slow: PoCL compiles the kernels.
func TestPictureIsTheSameOnPoCL(t *testing.T) {
	module, err := jobspec.LoadBundled(t.Context(), term.Terminal{Err: t.Output()}, "render")
	if err != nil {
		t.Fatal(err)
	}
	want := renderOn(t, module, "cpu")
	if config, err := png.DecodeConfig(bytes.NewReader(want)); err != nil || config.Width != 640 {
		t.Fatalf("the picture is %+v: %v", config, err)
	}
	if !bytes.Equal(renderOn(t, module, "opencl:0"), want) {
		t.Error("the pictures differ")
	}
}
