package provider

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"math"
	"slices"

	"idlemesh/ledger/record"
	"idlemesh/mesh/humanize"
	"idlemesh/mesh/provider/internal/lease"
	"idlemesh/mesh/provider/policy"
)

// A CPU sells one amount of memory to all tenants together. Few jobs state their need, so any task may allocate all of
// that amount. A failed allocation would end a job, whereas a preempted task can continue later or elsewhere. The
// provider therefore bids only while memory is free, and preempts tasks when they outgrow the total.

// maxOutgrown is the number of preempted jobs whose use of memory the provider remembers.
const maxOutgrown = 256

// sharedMemory returns the bytes that all tenants of a CPU share, or zero if each has an amount of its own.
func (p *Provider) sharedMemory(l policy.Limits) uint64 {
	if l.Memory > 0 || p.cfg.Machine == nil || p.cfg.MemoryPerTenant {
		return l.Memory
	}
	return p.cfg.Machine.Memory().ForSale()
}

// sharesMemory reports whether the device is a CPU whose memory all tenants share.
func (d *device) sharesMemory() bool { return d.info.Backend == "cpu" && d.sharedMemory > 0 }

// readHostMemory returns the machine's memory if the device gives it back to the owner, and zero otherwise.
func (p *Provider) readHostMemory(d *device) policy.HostMemory {
	p.mu.Lock()
	shares := d.sharesMemory()
	p.mu.Unlock()
	if !shares || p.cfg.Machine == nil {
		return policy.HostMemory{}
	}
	return p.cfg.Machine.Memory()
}

// allocatedMemory returns the bytes that each worker holds, including the idle ones.
func (p *Provider) allocatedMemory() map[workerKey]uint64 {
	if p.cfg.Pool == nil {
		return nil
	}
	all := map[workerKey]uint64{}
	for _, use := range p.cfg.Pool.MemoryUses() {
		all[workerKey{use.Tenant, use.Devices}] = use.Bytes
	}
	return all
}

// freeSharedMemory returns the bytes that neither other tasks nor the owner need.
func (d *device) freeSharedMemory(u usage) uint64 {
	var taken, promised uint64
	for w, need := range u.workers {
		taken += max(need, u.allocated[w])
		promised += need - min(need, u.allocated[w])
	}
	free := d.sharedMemory - min(d.sharedMemory, taken)
	if machine := d.reading.Host; machine.Total > 0 {
		free = min(free, machine.Spare()-min(machine.Spare(), promised))
	}
	return free
}

// keepSharedMemory keeps the tenants of a CPU within their total until ctx is cancelled.
func (p *Provider) keepSharedMemory(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-p.cfg.Pool.MemoryChanged():
		}
		for _, d := range p.devices {
			if p.preemptOverTotal(d, p.allocatedMemory()) {
				_ = d.workers.StopIdleWorkers(ctx) // It fails only if ctx is cancelled.
			}
		}
	}
}

// A memoryUser is a worker with running tasks.
type memoryUser struct {
	workerKey
	need, allocated uint64
	began           record.Millis // when its oldest lease began; the maximum if it has only recomputations
}

// preemptOverTotal preempts tasks until the others fit in the device's shared memory. It reports whether the caches of
// idle workers must go too.
func (p *Provider) preemptOverTotal(d *device, allocated map[workerKey]uint64) (isOver bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	var all, busy uint64
	for _, bytes := range allocated {
		all += bytes
	}
	if !d.sharesMemory() || all <= d.sharedMemory {
		return false
	}
	users := p.memoryUsersLocked(d, allocated)
	for _, u := range users {
		busy += u.allocated
	}
	for _, u := range users {
		if busy <= d.sharedMemory {
			break
		}
		busy -= u.allocated
		p.preemptWorkerLocked(d, u)
	}
	return true
}

// memoryUsersLocked returns the workers that hold memory for tasks, in the order in which they are preempted. Workers
// that use more than their jobs have declared come first. Among equals, the newest comes first, because it loses the
// least work.
func (p *Provider) memoryUsersLocked(d *device, allocated map[workerKey]uint64) []memoryUser {
	users := map[workerKey]memoryUser{}
	for a := range p.slots.active {
		if a.devices.Has(d.index) && allocated[a.workerKey] > 0 && !a.outgrown {
			need := users[a.workerKey].need + a.need
			users[a.workerKey] = memoryUser{a.workerKey, need, allocated[a.workerKey], math.MaxInt64}
		}
	}
	for l, slot := range p.slots.leased {
		if u, found := users[slot.workerKey]; found && !l.Ended() {
			u.began = min(u.began, l.Began)
			users[slot.workerKey] = u
		}
	}
	return slices.SortedFunc(maps.Values(users), func(a, b memoryUser) int {
		switch aExceeds, bExceeds := a.allocated > a.need, b.allocated > b.need; {
		case aExceeds == bExceeds:
			return cmp.Or(cmp.Compare(b.began, a.began), cmp.Compare(a.name, b.name))
		case aExceeds:
			return -1
		}
		return 1
	})
}

// preemptWorkerLocked preempts a worker's tasks, in the same way as when the owner reclaims the machine. It remembers
// how much memory they had reached, and the node does not bid for their jobs again until that much is free. The jobs
// then wait instead of using up their retries.
func (p *Provider) preemptWorkerLocked(d *device, u memoryUser) {
	why := fmt.Errorf("%w: its tasks together exceed the %s of memory that it offers (limits.memory)",
		lease.ErrReclaimed, humanize.Size(d.sharedMemory))
	d.log.Info("preempting a tenant's tasks, because all tasks together exceed the memory on offer",
		"tenant's", humanize.Size(u.allocated), "on offer", humanize.Size(d.sharedMemory))
	for a, cancel := range p.slots.recomputing {
		if a.workerKey == u.workerKey {
			a.outgrown = true
			cancel()
		}
	}
	for l, slot := range p.slots.leased {
		if slot.workerKey == u.workerKey && !l.Ended() {
			slot.outgrown = true
			p.outgrown.Add(l.Job.Ref(), u.allocated)
			l.Cancel(why)
		}
	}
}
