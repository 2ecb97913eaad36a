package provider

import (
	"cmp"
	"context"
	"maps"
	"slices"

	"idlemesh/ledger/account"
	"idlemesh/mesh/provider/internal/host"
	"idlemesh/mesh/wire"
)

// activity handles the RunningTasks RPC.
func (p *Provider) activity(context.Context, wire.Caller, wire.StatusRequest) (rep wire.ActivityReply, _ error) {
	resident := host.Resident(p.cfg.Pool.Processes())
	p.mu.Lock()
	for _, d := range p.devices {
		var use wire.MemoryUse
		if d.info.Backend == "cpu" && !d.info.Simulated {
			use = resident
		} else if d.reading.Used > 0 {
			use = wire.MemoryUse{Used: d.reading.Used, Total: d.info.VRAM}
		}
		rep.Memory = append(rep.Memory, use)
	}
	running := slices.Collect(maps.Keys(p.slots.leased))
	p.mu.Unlock()
	for _, l := range running {
		terms := l.Signed.Value
		task := wire.RunningTask{Job: terms.Job, Shard: terms.Shard, Tenant: l.Job.By(), Started: l.Began}
		for _, d := range p.devices.in(l.Devices) {
			task.Devices = append(task.Devices, d.Name)
		}
		task.Charge = account.Charge(terms.Rate, l.Payment().Work)
		rep.Tasks = append(rep.Tasks, task)
	}
	slices.SortFunc(rep.Tasks, func(a, b wire.RunningTask) int {
		return cmp.Or(cmp.Compare(a.Started, b.Started), cmp.Compare(a.Shard, b.Shard))
	})
	return rep, nil
}

// Duties returns the provider's work apart from its leases.
func (p *Provider) Duties() wire.DutiesReply {
	rep := wire.DutiesReply{Duties: p.recomputer.Duties(), MayOwe: uint32(len(p.env.Owed.List()))}
	if p.cfg.Pool != nil && p.cfg.Pool.IsPrecompiling() {
		rep.Duties = append(rep.Duties, wire.Duty{Kind: wire.DutyCompile})
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, d := range p.devices {
		if kind := d.maintenance(); kind != "" {
			rep.Duties = append(rep.Duties, wire.Duty{Kind: kind, Devices: []int{d.index}})
		}
	}
	return rep
}

// maintenance returns the kind of duty that the device's maintain goroutine is running, or "". That goroutine sets
// d.interrupt for all its work, so that the owner can cancel it. Work of no other kind is therefore a self-test.
func (d *device) maintenance() string {
	switch {
	case d.bench.running:
		return wire.DutyBenchmark
	case d.challenges.running != nil:
		return wire.DutyDeviceTest
	case d.interrupt != nil:
		return wire.DutySelfTest
	}
	return ""
}
