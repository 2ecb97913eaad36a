package devicetest

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"idlemesh/mesh/provider/policy"
	"idlemesh/sandbox"
)

// The checks run their tasks for these tenants.
const firstTenant, secondTenant = "first", "second"

// languageModel generates text with a quantized model. The choice of a token hides small errors, so the CPU also
// repeats each kernel.
func (t *tester) languageModel(ctx context.Context) (string, error) {
	w := generation(t.cfg.Short)
	found := "a 2-layer model with random weights in Q4_K and Q6_K writes the recorded text"
	if err := t.runAndExplain(ctx, w); err != nil || t.report.Backend == "cpu" {
		return found, err
	}
	return found + ", and each of its kernels gives the CPU's bits", t.lockstep(ctx, w)
}

func (t *tester) training(ctx context.Context) (string, error) {
	w := training(t.cfg.Short)
	found := fmt.Sprintf("%d steps give the model with the recorded hash %s", w.steps, w.hash)
	return found, t.runAndExplain(ctx, w)
}

// runAndExplain runs a workload. If its result is not the recorded one, it looks for the first kernel that differs.
func (t *tester) runAndExplain(ctx context.Context, w workload) error {
	err := t.run(ctx, t.pool, firstTenant, w, &host{})
	if !errors.Is(err, errHash) || t.report.Backend == "cpu" {
		return err
	}
	if cause := t.lockstep(ctx, w); cause != nil {
		return fmt.Errorf("%w; %w", err, cause)
	}
	return fmt.Errorf("%w; no kernel differs when the CPU waits for each list, which suggests a race", err)
}

// lockstep runs a workload while the CPU repeats its kernels, and returns an error for the first that differs.
func (t *tester) lockstep(ctx context.Context, w workload) error {
	if err := t.device.StopIdleWorkers(ctx); err != nil { // An exclusive device has room for one worker.
		return err
	}
	c := t.cfg.Workers
	c.Lockstep, c.Dir = true, filepath.Join(c.Dir, "lockstep")
	pool := sandbox.NewPool(c)
	defer closePool(pool)
	for name, why := range t.device.TurnedOff() {
		pool.Devices()[0].TurnOff(name, why)
	}
	err := t.run(ctx, pool, firstTenant, w, &host{})
	if fault, ok := errors.AsType[*sandbox.DeviceError](err); ok {
		if kernel, _, ok := strings.Cut(fault.Why, " differs from the CPU"); ok {
			t.differs(kernel)
		}
		return fault
	}
	return err
}

// twoTenants runs three tasks at once. Two share a worker, and so the driver's context and the staging buffers.
func (t *tester) twoTenants(ctx context.Context) (string, error) {
	other, found := secondTenant, "three tasks of two tenants at once give the recorded results"
	if t.hello.Exclusive {
		other = firstTenant
		found = "the device takes one tenant at a time; three of its tasks at once give the recorded results"
	}
	tenants := []string{firstTenant, firstTenant, other}
	tasks := []workload{training(t.cfg.Short), generation(t.cfg.Short), generation(t.cfg.Short)}
	errs := make([]error, len(tasks))
	var started, running sync.WaitGroup
	started.Add(len(tasks))
	for i, w := range tasks {
		running.Go(func() {
			arrive := sync.OnceFunc(started.Done)
			defer arrive()
			h := &host{beforeInput: func() {
				arrive()
				started.Wait()
			}}
			if err := t.run(ctx, t.pool, tenants[i], w, h); err != nil {
				errs[i] = fmt.Errorf("%s of the %s tenant: %w", w.module, tenants[i], err)
			}
		})
	}
	running.Wait()
	return found, errors.Join(errs...)
}

// handBack takes the device from a running task as a node does for its owner, and times that until no worker is left.
func (t *tester) handBack(ctx context.Context) (string, error) {
	running, reclaim := context.WithCancel(ctx)
	defer reclaim()
	defer t.device.SetWithdrawn(false)
	var began time.Time
	h := &host{afterStep: sync.OnceFunc(func() {
		began = time.Now()
		reclaim()
		t.device.SetWithdrawn(true)
	})}
	err := t.run(running, t.pool, firstTenant, endlessTraining(t.cfg.Short), h)
	if began.IsZero() {
		return "", fmt.Errorf("the task did not finish a step: %w", err)
	}
	if err := t.device.StopIdleWorkers(ctx); err != nil {
		return "", err
	}
	took, limit := time.Since(began).Round(time.Millisecond), policy.HandBack.Duration()
	if took > limit {
		return "", fmt.Errorf("a training task and its worker took %v to stop, and a node promises %v", took, limit)
	}
	if _, err := t.device.Check(ctx); err != nil {
		return "", fmt.Errorf("the device does not work after a hand-back: %w", err)
	}
	return fmt.Sprintf("a training task and its worker stopped in %v, of %v allowed", took, limit), nil
}
