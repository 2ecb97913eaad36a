package provider

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/fxamacker/cbor/v2"

	"idlemesh/gpu/kernel"
	"idlemesh/ledger/record"
	"idlemesh/mesh/wire"
	"idlemesh/sandbox"
	"idlemesh/sandbox/frame"
)

// SelfTest calls sandbox.Device.SelfTest and decodes its result. It also returns a description of the hardware. A
// fast kernel that is turned off counts as wrong.
func SelfTest(
	ctx context.Context, d *sandbox.Device, tuneAll bool, limit time.Duration, report func(frame.Measured),
) (r kernel.Report, hardware string, err error) {
	hello, result, err := d.SelfTest(ctx, tuneAll, limit, report)
	if err == nil {
		err = cbor.Unmarshal(result, &r)
	}
	off := d.TurnedOff()
	for i, c := range r.Choices {
		if why, ok := off[c.Name]; ok {
			r.Choices[i] = kernel.Choice{Name: c.Name, Reason: why, Wrong: true}
		}
	}
	return r, hello.Hardware, err
}

// selfTestIfDue tests whether a device that is for sale is exact, once after the start and once after each failure. The
// device is sold meanwhile, and also if it fails the test.
//
// A provider that does not benchmark may live for only one command. It tests a device only at its owner's request, and
// leaves each fast kernel to the trial that precedes its first use.
func (p *Provider) selfTestIfDue(ctx context.Context, d *device) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	p.mu.Lock()
	faults, due := d.health.faults, p.awaitsSelfTestLocked(d)
	if due {
		d.interrupt = cancel
	}
	p.mu.Unlock()
	if !due {
		return
	}
	r, _, err := SelfTest(ctx, d.workers, p.cfg.Gauge > 0, 0, nil)
	if err != nil {
		r.Inexact = err.Error()
	}
	d.turnOffWrongKernels(r.Choices)
	p.mu.Lock()
	d.interrupt = nil
	valid := ctx.Err() == nil && d.health.faults == faults && !errors.Is(err, sandbox.ErrInUse)
	d.health.selfTested, d.health.exact = valid, valid && r.Inexact == ""
	p.mu.Unlock()
	if valid && r.Inexact != "" {
		d.log.Warn("the device is not advertised as exact", "why", r.Inexact)
	}
}

func (p *Provider) awaitsSelfTestLocked(d *device) bool {
	isWanted := p.cfg.Gauge > 0 || d.health.isTestRequested
	return isWanted && !d.health.selfTested && p.openLocked(d, p.now())
}

// requestSelfTest handles the SelfTest RPC. A CPU needs no test, because its kernels define what is exact.
func (p *Provider) requestSelfTest(context.Context, wire.Caller, wire.StatusRequest) (rep wire.SelfTestReply, _ error) {
	p.mu.Lock()
	for _, d := range p.devices {
		if d.opened() && !isCPU(d.info) && !d.health.isTestRequested {
			d.health.isTestRequested = true
			d.poke()
		}
		rep.IsPending = rep.IsPending || d.health.isTestRequested && p.awaitsSelfTestLocked(d)
	}
	p.mu.Unlock()
	if !rep.IsPending && p.advertiser.IsBehind() {
		rep.IsPending = true
		select {
		case p.awaited <- struct{}{}:
		default:
		}
	}
	return rep, nil
}

// turnOffWrongKernels keeps every later worker from running the fast kernels that a self-test has found wrong.
func (d *device) turnOffWrongKernels(choices []kernel.Choice) {
	for _, c := range choices {
		if c.Wrong {
			d.workers.TurnOff(c.Name, c.Reason)
		}
	}
	if d.logKernelsOff() {
		d.poke() // The device is measured again.
	}
}

// logKernelsOff logs the kernels that have been turned off since its previous call, and reports whether there are any.
// Only the device's maintain goroutine may call it.
func (d *device) logKernelsOff() (found bool) {
	known, off := d.loggedOff, d.workers.TurnedOff()
	d.loggedOff = off
	for _, name := range slices.Sorted(maps.Keys(off)) {
		if _, ok := known[name]; !ok {
			found = true
			d.log.Warn("a fast kernel is turned off, and a slower one runs in its place",
				"kernel", name, "why", off[name])
		}
	}
	return found
}

// wrongKernelProblems returns a problem for each device that runs without some of its fast kernels.
func (ds deviceList) wrongKernelProblems() (all []wire.Problem) {
	for _, d := range ds {
		if d.workers == nil {
			continue
		}
		if names := slices.Sorted(maps.Keys(d.workers.TurnedOff())); len(names) > 0 {
			all = append(all, wire.Problem{Kind: wire.ProblemWrongKernel, Detail: fmt.Sprintf(
				"%s runs without these fast kernels, which are faulty: %s; please report the output of "+
					"meshctl doctor --full", d.subject(), strings.Join(names, ", "))})
		}
	}
	return all
}

// hasInexactGPU reports whether a solicitation names a device other than a CPU that has not passed its self-test.
func (p *Provider) hasInexactGPU(q wire.Solicitation) bool {
	var named record.DeviceSet
	for _, set := range q.Devices {
		named |= set
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	for i := range cmp.Or(named, record.FirstDevice).All() {
		if i < len(p.devices) && !p.devices[i].health.exact && !isCPU(p.devices[i].info) {
			return true
		}
	}
	return false
}

// isCPU reports whether a device runs the CPU's kernels, which define what is exact.
func isCPU(d record.Device) bool {
	return kernel.Info{Backend: d.Backend, Simulated: d.Simulated}.OnCPU()
}

// features returns the features that the provider advertises.
func (p *Provider) features() record.Features {
	p.mu.Lock()
	defer p.mu.Unlock()
	features := record.AllFeatures | p.ownKernelFeaturesLocked()
	if !slices.ContainsFunc(p.devices, func(d *device) bool { return d.lacksFloat64 }) {
		features |= record.FeatureArrayKernels
	}
	if slices.ContainsFunc(p.devices, func(d *device) bool { return !d.health.exact }) {
		return features
	}
	return features | record.FeatureExact
}

// isExact reports whether all of the devices have passed their self-test.
func (p *Provider) isExact(on record.DeviceSet) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return !slices.ContainsFunc(p.devices.in(on), func(d *device) bool { return !d.health.exact })
}
