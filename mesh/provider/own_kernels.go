package provider

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"idlemesh/ledger/record"
	"idlemesh/mesh/provider/internal/lease"
	"idlemesh/mesh/wire"
	"idlemesh/sandbox"
)

// A node advertises support for own kernels, which modules bring, only if all its devices can run them, because
// features describe the whole node. The policy then decides whether accounts other than the owner may use them.

// A compilerTest is the result of the self-test of a device's compiler of own kernels.
type compilerTest struct {
	isDone bool
	err    error
}

// testCompilerIfDue tests a device's compiler of own kernels after each self-test.
func (p *Provider) testCompilerIfDue(ctx context.Context, d *device) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	p.mu.Lock()
	faults := d.health.faults
	due := d.health.selfTested && !d.health.compiler.isDone && p.openLocked(d, p.now())
	if due {
		d.interrupt = cancel
	}
	p.mu.Unlock()
	if !due {
		return
	}
	err := d.workers.TestOwnKernels(ctx)
	p.mu.Lock()
	d.interrupt = nil
	valid := ctx.Err() == nil && d.health.faults == faults && !errors.Is(err, sandbox.ErrInUse)
	p.mu.Unlock()
	if valid {
		p.noteCompilerTest(d, err)
	}
}

// testCompilersFor tests the compilers that a lease needs, if nothing has yet. That is so for a provider that does not
// benchmark, which may live for only one command, and therefore trusts an earlier pass with the same driver.
func (p *Provider) testCompilersFor(ctx context.Context, l *lease.Lease) error {
	if !l.Job.Value.HasOwnKernels() {
		return nil
	}
	p.mu.Lock()
	untested := slices.DeleteFunc(slices.Clone(p.devices.in(l.Devices)), func(d *device) bool {
		return d.health.compiler.isDone || isCPU(d.info)
	})
	p.mu.Unlock()
	for _, d := range untested {
		err := d.workers.TestOwnKernelsOnce(ctx)
		switch {
		case ctx.Err() != nil:
			return context.Cause(ctx)
		case errors.Is(err, sandbox.ErrInUse): // The GPU allows only one process. The run still repeats its first calls.
			continue
		}
		p.noteCompilerTest(d, err)
		if err != nil {
			return fmt.Errorf("%s: %w", wire.LostToFault, err)
		}
	}
	return nil
}

func (p *Provider) noteCompilerTest(d *device, err error) {
	p.mu.Lock()
	had := p.ownKernelFeaturesLocked()
	d.health.compiler = compilerTest{isDone: true, err: err}
	has := p.ownKernelFeaturesLocked()
	p.mu.Unlock()
	if err != nil {
		d.log.Warn("the node does not offer own kernels", "why", err)
	}
	if has != had {
		p.advertiser.Soon()
	}
}

// compilerFaultLocked returns how the device's compiler has failed its test or a run, or "".
func (d *device) compilerFaultLocked() string {
	if err := d.health.compiler.err; err != nil && !errors.Is(err, sandbox.ErrNoOwnKernels) {
		return err.Error()
	}
	if d.workers == nil {
		return ""
	}
	return d.workers.CompilerFault()
}

// ownKernelFeaturesLocked returns those of record.FeatureOwnKernels and record.FeatureOpenKernels that the node has. A
// GPU must first pass its test, unless the provider leaves that to the first lease that needs it.
func (p *Provider) ownKernelFeaturesLocked() record.Features {
	features := record.FeatureOwnKernels | record.FeatureOpenKernels
	for _, d := range p.devices {
		if !d.opened() { // No job waits for such a device.
			continue
		}
		test := d.health.compiler
		awaitsTest := !test.isDone && p.cfg.Gauge > 0 && !isCPU(d.info)
		if awaitsTest || test.err != nil || d.compilerFaultLocked() != "" {
			return 0
		}
		if !p.policy.OwnKernels.Allows(isCPU(d.info), p.cfg.Mesh.Params.Team) {
			features = record.FeatureOwnKernels
		}
	}
	return features
}

// checkOwnKernelsLocked returns an error if a job has own kernels that the node must not run. The gateway's advert may
// be out of date.
func (p *Provider) checkOwnKernelsLocked(job record.Job, u accessKind) error {
	if !job.HasOwnKernels() || u == forDelivery {
		return nil
	}
	switch features := p.ownKernelFeaturesLocked(); {
	case features&record.FeatureOwnKernels == 0:
		return errors.New("a device has not passed the test of own kernels")
	case features&record.FeatureOpenKernels == 0 && u != forOwner:
		return errors.New("the owner's policy does not allow own kernels")
	}
	return nil
}

// compilerProblems returns a problem for each device whose compiler of own kernels is faulty.
func (p *Provider) compilerProblems() (all []wire.Problem) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, d := range p.devices {
		if why := d.compilerFaultLocked(); why != "" {
			all = append(all, wire.Problem{Kind: wire.ProblemWrongKernel, Detail: fmt.Sprintf(
				"the node offers no own kernels, because %s compiles them wrongly: %.200s; please report the output of "+
					"meshctl doctor --full", d.subject(), why)})
		}
	}
	return all
}
