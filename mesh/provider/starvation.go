package provider

import (
	"context"
	"runtime"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/delay"
	"idlemesh/mesh/provider/internal/lease"
)

// Workers have the lowest priority, so a busy owner can starve them. This file measures that, so that the policy can
// give the tasks up, and so that no gateway takes the lost time for a slow device.

// updatePriorityLocked runs tasks at low priority, so that they yield to the owner's programs, except during a
// reservation. A reservation promises the device to its tenant, and the provider loses its guarantee if the owner's
// work gets in the way.
func (p *Provider) updatePriorityLocked() {
	if p.cfg.Pool != nil && p.cfg.Machine != nil {
		p.cfg.Pool.SetBackground(p.owner.held.booker == record.NodeID{})
	}
}

// watchStarvation measures the CPU time of running tasks until ctx is cancelled.
func (p *Provider) watchStarvation(ctx context.Context) {
	for last := time.Now(); p.cfg.Machine != nil && delay.Sleep(ctx, pollInterval); last = time.Now() {
		var use CPUUse
		if p.occupiedSlots() > 0 {
			use = p.cfg.Machine.CPU(p.cfg.Pool.Processes())
		}
		cpus := runtime.GOMAXPROCS(0)
		p.mu.Lock()
		if threads := int(p.policy.Limits.Threads); threads > 0 {
			cpus = min(cpus, threads)
		}
		p.starvation.Add(use, time.Since(last), cpus)
		p.mu.Unlock()
	}
}

// busyTime converts the nanoseconds that a lease's kernels have taken to the part for which its device is responsible.
// On a GPU, it leaves out the time in which the owner's programs starved the worker, because the GPU was idle then. On
// a CPU that time counts, so that the gateway moves the task. A gateway never penalises a CPU for being slow.
func (p *Provider) busyTime(l *lease.Lease, kernels uint64) uint64 {
	if l.Signed.Value.Bid.Value.Device.Backend == "cpu" {
		return kernels
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	return kernels - min(kernels, uint64(p.starvation.Total-p.slots.leased[l].starvedBefore))
}
