package devicetest

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/fxamacker/cbor/v2"

	"idlemesh/gpu/kernel"
	"idlemesh/mesh/provider"
	"idlemesh/sandbox"
	"idlemesh/sandbox/frame"
)

// conformance runs the conformance suite, and turns off the fast paths that fail it, as a node would.
func (t *tester) conformance(ctx context.Context) (string, error) {
	verdicts, err := t.device.Conform(ctx, t.cfg.Short, t.step)
	var failed []string
	var cases, plain, fast int
	for _, v := range verdicts {
		v.Why, v.Unavailable = Redact(v.Why), Redact(v.Unavailable)
		t.report.Conformance = append(t.report.Conformance, v)
		cases += v.Cases
		switch {
		case v.Unavailable != "":
		case v.Fast:
			fast++
		default:
			plain++
		}
		if v.Failed == 0 {
			continue
		}
		failed = append(failed, v.Kernel)
		t.differs(v.Kernel)
		if v.Fast {
			t.device.TurnOff(v.Kernel, v.Why)
		}
	}
	if len(failed) > 0 {
		err = errors.Join(fmt.Errorf("these kernels fail: %s", strings.Join(failed, ", ")), err)
	}
	return fmt.Sprintf("%d cases of %d kernels and %d fast paths", cases, plain, fast), err
}

// selfTest runs a node's self-test, which also chooses the fast kernels of the later checks.
func (t *tester) selfTest(ctx context.Context) (string, error) {
	known := t.device.TurnedOff()
	r, _, err := provider.SelfTest(ctx, t.device, true, 0, t.step)
	if err != nil {
		return "", err
	}
	var wrong []string
	used := 0
	for i, c := range r.Choices {
		r.Choices[i].Reason = Redact(c.Reason)
		if _, ok := known[c.Name]; c.Wrong && !ok {
			wrong = append(wrong, c.Name)
			t.differs(c.Name)
		}
		if c.Used {
			used++
		}
	}
	t.report.Report = r
	switch {
	case r.Inexact != "":
		return "", errors.New(r.Inexact)
	case len(wrong) > 0:
		return "", fmt.Errorf("these fast kernels fail their trials: %s", strings.Join(wrong, ", "))
	}
	return fmt.Sprintf("the golden vectors match, with %d of %d fast paths in use", used, len(r.Choices)), nil
}

// ownKernels runs the test by which a node decides whether it offers the kernels that modules bring.
func (t *tester) ownKernels(ctx context.Context) (string, error) {
	err := t.device.TestOwnKernels(ctx)
	if errors.Is(err, sandbox.ErrNoOwnKernels) {
		return "", fmt.Errorf("%w: %w", errSkipped, err)
	}
	return "the device's compiler gives the CPU's results", err
}

const (
	// testTime is the time within which the checks of a GPU should end. It leaves 20 s of four minutes to the checks of
	// the machine, and to filling and comparing the memory.
	testTime = 220 * time.Second
	// A GPU repeats the load test's matmuls for what is left of testTime, within these bounds, to warm up. Other
	// devices have no such concern, and take briefLoadTime.
	minLoadTime, maxLoadTime = 10 * time.Second, time.Minute
	briefLoadTime            = 2 * time.Second
)

// loadTime returns the duration of a GPU's load test, given that of the earlier checks.
func loadTime(elapsed time.Duration) time.Duration {
	return min(max(testTime-elapsed, minLoadTime), maxLoadTime)
}

// load runs the load test, which looks for faults of memory and arithmetic, and describes what it has covered.
func (t *tester) load(ctx context.Context) (string, error) {
	if err := t.device.StopIdleWorkers(ctx); err != nil {
		return "", err
	}
	limit := loadTime(time.Since(t.began))
	if t.cfg.Short || t.report.Simulated || !t.hello.Driver {
		limit = briefLoadTime
	}
	load, err := t.device.LoadTest(ctx, limit, t.cfg.Short, t.step)
	return fmt.Sprintf("%d MiB kept their pattern, and %d rounds of matmuls in %v gave the same bits",
		load.Filled>>20, load.Rounds, limit.Round(time.Second)), err
}

// benchTime is the duration of each of the two sets of benchmarks.
const benchTime = 10 * time.Second

// benchmarks measures what a node advertises, and the kernels that limit inference.
func (t *tester) benchmarks(ctx context.Context) (string, error) {
	if t.cfg.Short {
		return "", fmt.Errorf("%w in the short form", errSkipped)
	}
	r, _, err := provider.SelfTest(ctx, t.device, true, benchTime, func(m frame.Measured) {
		if !m.Fast {
			t.step(m)
		}
	})
	if err != nil {
		return "", err
	}
	t.report.Ratios = r.Ratios
	t.report.Skipped = r.Skipped
	_, result, err := t.device.Measure(ctx, benchTime, t.step)
	if err != nil {
		return "", err
	}
	var m kernel.Measured
	err = cbor.Unmarshal(result, &m)
	return fmt.Sprintf("matmul %.1f GFLOP/s, memory %.1f GB/s, host to device %.1f GB/s, device to host %.1f GB/s, "+
		"decode of a 1.1B model at 8 bits %.1f tokens/s", float64(m.FLOPS)/1e9, float64(m.Bandwidth)/1e9,
		float64(m.Write)/1e9, float64(m.Read)/1e9, float64(m.Tokens)/1000), err
}
