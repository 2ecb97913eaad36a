package devicetest

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/sandbox"
)

// errHash is wrapped by the error of a run that has ended well, with another result than the recorded one.
var errHash = errors.New("the result is not the recorded one")

// These limits apply to each run.
const (
	runTime   = 10 * time.Minute
	runMemory = 512 << 20
	runVRAM   = 256 << 20
)

// run runs a workload as a tenant's task, and compares its result with the recorded one.
func (t *tester) run(ctx context.Context, pool *sandbox.Pool, tenant string, w workload, h *host) error {
	module, err := t.module(w.module)
	if err != nil {
		return err
	}
	input, err := w.input()
	if err != nil {
		return err
	}
	h.module = w.module
	h.blobs = map[string][]byte{w.module: module, w.inputName: input}
	h.outputs = map[string]*output{}
	h.progress = t.progress
	reference := record.DefaultParams()
	result, err := pool.Execute(ctx, tenant, sandbox.Spec{
		Module: sandbox.Input{Blob: w.module, Size: int64(len(module))},
		Inputs: map[string]sandbox.Input{w.inputName: {Blob: w.inputName, Size: int64(len(input))}},
		Args:   w.args, Seed: make([]byte, sha256.Size), FLOPS: reference.FLOPS, Bandwidth: reference.Bandwidth,
		Limits:  sandbox.Limits{Memory: runMemory, VRAM: runVRAM, Wall: uint64(runTime.Milliseconds())},
		Kernels: kernelTable,
	}, h)
	switch {
	case err != nil:
		return err
	case result.End != sandbox.Exited:
		return fmt.Errorf("the task ended as %v: %s", result.End, result.Error)
	case result.Exit != 0:
		return fmt.Errorf("the task exited with status %d: %.500s", result.Exit, strings.TrimSpace(h.text("stderr")))
	}
	if hash := fmt.Sprintf("%.8x", sha256.Sum256([]byte(h.text(w.output)))); hash != w.hash {
		return fmt.Errorf("%w: its hash is %s, want %s", errHash, hash, w.hash)
	}
	return nil
}

// module returns a bundled module. Its calls are sequential, because the first may have to build the module.
func (t *tester) module(name string) ([]byte, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.cfg.Module(name)
}

// A host is the sandbox.Host of one run. It keeps inputs and outputs in memory.
type host struct {
	beforeInput func() // called before the task opens an input; may be nil
	afterStep   func() // called when the task reports that it has done some of its work; may be nil

	module   string
	blobs    map[string][]byte
	outputs  map[string]*output
	progress func(done, total uint64, text string)
}

type output struct{ bytes.Buffer }

func (*output) Close() error { return nil }

func (h *host) Open(blob string) (io.ReaderAt, error) {
	if blob != h.module && h.beforeInput != nil {
		h.beforeInput()
	}
	return bytes.NewReader(h.blobs[blob]), nil
}

func (h *host) Create(name string) (io.WriteCloser, error) {
	h.outputs[name] = &output{}
	return h.outputs[name], nil
}

func (h *host) Event(e sandbox.Event) {
	if e.Kind != sandbox.Progress {
		return
	}
	h.progress(e.Done, e.Total, e.Text)
	if e.Done > 0 && h.afterStep != nil {
		h.afterStep()
	}
}

// text returns an output, which is empty if the run has not created it.
func (h *host) text(name string) string {
	if o := h.outputs[name]; o != nil {
		return o.String()
	}
	return ""
}
