//go:build slow && linux

package main

import (
	"bytes"
	"context"
	"image/png"
	"io"
	"testing"

	"idlemesh/cli/jobspec"
	"idlemesh/cli/term"
	"idlemesh/gpu/kernel"
	"idlemesh/sandbox"
	"idlemesh/sandbox/worker"
)

// A host serves the module, and keeps its picture.
type host struct {
	module  []byte
	picture bytes.Buffer
	log     io.Writer
}

func (h *host) Open(string) (io.ReaderAt, error) { return bytes.NewReader(h.module), nil }

func (h *host) Event(sandbox.Event) {}

func (h *host) Create(name string) (io.WriteCloser, error) {
	if name == "out/picture.png" {
		return output{&h.picture}, nil
	}
	return output{h.log}, nil
}

type output struct{ io.Writer }

func (output) Close() error { return nil }

func draw(t *testing.T, module []byte, device string) []byte {
	pool := sandbox.NewPool(sandbox.Config{Start: worker.InProcess, Dir: t.TempDir(), Device: device, Spares: -1})
	ctx, cancel := context.WithCancel(t.Context())
	stopped := make(chan error)
	go func() { stopped <- pool.Run(ctx) }()
	defer func() {
		cancel()
		<-stopped
	}()
	h := &host{module: module, log: t.Output()}
	result, err := pool.Execute(ctx, "tenant", sandbox.Spec{
		Module: sandbox.Input{Blob: "render", Size: int64(len(module))}, Args: []string{"-samples", "12"},
		Seed: make([]byte, 32), FLOPS: 20e12, Bandwidth: 500e9, Kernels: kernel.CustomVersion,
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
	want := draw(t, module, "cpu")
	if config, err := png.DecodeConfig(bytes.NewReader(want)); err != nil || config.Width != *width {
		t.Fatalf("the picture is %+v: %v", config, err)
	}
	if !bytes.Equal(draw(t, module, "opencl:0"), want) {
		t.Error("the pictures differ")
	}
}
