// Package devicetest puts one device through every kind of work that a node gives it, for meshctl doctor --full.
//
// All work runs in confined workers, so a kernel that crashes or hangs fails one check and no more. The test needs no
// network, and uses neither the home directory nor a key. Its Report names no host and no path.
package devicetest

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"sync"
	"time"

	"github.com/fxamacker/cbor/v2"

	"idlemesh/gpu/kernel"
	"idlemesh/sandbox"
	"idlemesh/sandbox/frame"
)

// Config configures a test. Only Module is required.
type Config struct {
	// Workers names the device, and says how workers start and when they count as hung. Run sets Spares, and works
	// in a new directory below Dir, which defaults to the temp directory.
	Workers sandbox.Config
	// Short runs a sample of each check and no benchmarks, which suits an emulated device.
	Short bool
	// Module returns a bundled module by name.
	Module func(name string) ([]byte, error)
	// Progress describes the step that a check has reached. Its calls are sequential.
	Progress func(check string, done, total uint64, text string)
	// Finished receives each check when it has ended.
	Finished func(Check)
}

// These are the states of a Check.
const (
	OK      = "ok"
	Warn    = "warn"
	Fail    = "fail"
	Skipped = "skipped"
)

// A Check is the verdict of one part of the test.
type Check struct {
	Check   string  `json:"check"`
	State   string  `json:"state"`
	Found   string  `json:"found"`
	Seconds float64 `json:"seconds"`
}

// A Report holds the results of a test.
type Report struct {
	Short    bool   `json:"short"`
	Backend  string `json:"backend"`
	Hardware string `json:"hardware"` // the device and its driver
	// Simulated is set for a device that stands in for a GPU, such as an OpenCL driver for CPUs.
	Simulated bool `json:"simulated"`
	// MissingLayers lists the sandbox layers that the workers ran without.
	MissingLayers []string `json:"missing_layers"`
	// FirstDiffering is the first kernel that gave a wrong result, crashed or hung.
	FirstDiffering string  `json:"first_differing_kernel,omitempty"`
	Checks         []Check `json:"checks"`
	// Conformance has a verdict for each kernel and fast path.
	Conformance []frame.Verdict `json:"conformance"`
	kernel.Report
}

// A tester holds the state of one test.
type tester struct {
	cfg     Config
	pool    *sandbox.Pool
	device  *sandbox.Device
	hello   frame.Hello
	report  Report
	began   time.Time
	current string // name of the running check

	mu sync.Mutex // serialises the calls of Config.Progress
}

// errSkipped is wrapped by the error of a check that does not apply.
var errSkipped = errors.New("not run")

// Run tests a device. A check that fails is part of the report, and is no error. If ctx is cancelled, the report holds
// the checks that have ended.
func Run(ctx context.Context, c Config) (Report, error) {
	dir, err := os.MkdirTemp(c.Workers.Dir, "doctor-*.partial")
	if err != nil {
		return Report{}, fmt.Errorf("create a directory for compiled kernels: %w", err)
	}
	defer os.RemoveAll(dir)
	c.Workers.Dir, c.Workers.Spares, c.Workers.Log = dir, -1, slog.New(slog.DiscardHandler)
	t := &tester{cfg: c, pool: sandbox.NewPool(c.Workers), report: Report{Short: c.Short}, began: time.Now()}
	t.device = t.pool.Devices()[0]
	defer closePool(t.pool)
	for _, check := range []struct {
		name string
		run  func(context.Context) (found string, err error)
	}{
		{"driver", t.open}, {"conformance", t.conformance}, {"self-test", t.selfTest},
		{"own kernels", t.ownKernels},
		{"language model", t.languageModel}, {"training", t.training}, {"two tenants", t.twoTenants},
		{"hand-back", t.handBack}, {"benchmarks", t.benchmarks}, {"load", t.load},
	} {
		t.current = check.name
		t.progress(0, 0, "starting")
		began := time.Now()
		found, err := check.run(ctx)
		if ctx.Err() != nil {
			return t.report, ctx.Err()
		}
		t.finish(found, err, time.Since(began))
		if t.report.Hardware == "" { // The device does not open.
			break
		}
	}
	return t.report, nil
}

// closePool stops a pool's workers and waits for them.
func closePool(p *sandbox.Pool) {
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	_ = p.Run(ctx) // Run only closes a pool whose context has ended.
}

// finish adds the outcome of the current check to the report, and passes it to Config.Finished.
func (t *tester) finish(found string, err error, took time.Duration) {
	c := Check{Check: t.current, State: OK, Found: found, Seconds: took.Round(time.Millisecond).Seconds()}
	if err != nil {
		c.State, c.Found = Fail, Redact(err.Error())
	}
	if errors.Is(err, errSkipped) {
		c.State = Skipped
	}
	t.report.Checks = append(t.report.Checks, c)
	if t.cfg.Finished != nil {
		t.cfg.Finished(c)
	}
}

func (t *tester) progress(done, total uint64, text string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.cfg.Progress != nil {
		t.cfg.Progress(t.current, done, total, text)
	}
}

func (t *tester) step(m frame.Measured) { t.progress(uint64(m.Done), uint64(m.Total), m.Name) }

// differs records a kernel that is at fault, unless an earlier one is.
func (t *tester) differs(kernel string) {
	if t.report.FirstDiffering == "" {
		t.report.FirstDiffering = kernel
	}
}

// open describes the device, and runs a node's first check, in which the driver compiles every kernel.
func (t *tester) open(ctx context.Context) (found string, err error) {
	t.progress(0, 0, "opening the device and compiling its kernels")
	if t.hello, err = t.device.Probe(ctx); err != nil {
		return "", err
	}
	var info kernel.Info
	if err := cbor.Unmarshal(t.hello.Device, &info); err != nil {
		return "", err
	}
	r := &t.report
	r.Backend, r.Simulated = info.Backend, info.Simulated
	r.Hardware, r.MissingLayers = Redact(t.hello.Hardware), t.hello.Layers
	if _, err := t.device.Check(ctx); err != nil {
		return "", err
	}
	return fmt.Sprintf("the device opens and runs a kernel, and offers %d MiB", info.VRAM>>20), nil
}
