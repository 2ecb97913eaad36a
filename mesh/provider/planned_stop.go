package provider

import (
	"slices"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/provider/internal/lease"
	"idlemesh/mesh/provider/policy"
)

// A durable service never finishes by itself, so a node that plans to stop has it take a last snapshot and leave.

// plansToStop reports whether a device is being emptied, or its window is about to end. A passing shortage of CPU time
// or memory does not count, although it drains the device too.
func (d *device) plansToStop(s policy.SensorReading) bool {
	if d.state.State != policy.Draining {
		return false
	}
	soon := s.At + record.Span(lease.LeaveNotice)
	return s.Wish == policy.Drain || d.reading.Cordoned != "" || !d.policy.ForRunningTasks().OpenAt(soon)
}

func (p *Provider) moveServicesLocked(d *device) {
	for l := range p.slots.leased {
		if l.Devices.Has(d.index) {
			l.Leave()
		}
	}
}

// lastSnapshotWait is how long a node that shuts down waits for the last snapshots of its durable services.
const lastSnapshotWait = 15 * time.Second

// SaveServices begins a shutdown: it has the durable services take their last snapshots, and returns when their
// gateways have them or lastSnapshotWait is over. Call it before the node's other roles stop, because a snapshot may
// need this node's gateway and keeper. It reports whether there were any services.
func (p *Provider) SaveServices() bool {
	p.mu.Lock()
	leaving := slices.DeleteFunc(p.leases.Running(), func(l *lease.Lease) bool { return !l.Leave() })
	if len(leaving) == 0 {
		p.mu.Unlock()
		return false
	}
	p.closed = true
	p.owner.command = max(p.owner.command, policy.Drain) // A caller would otherwise wake its service here again.
	p.mu.Unlock()
	p.reconcile()
	late := time.After(lastSnapshotWait)
	for _, l := range leaving {
		select {
		case <-l.Done():
		case <-late:
			return true
		}
	}
	return true
}
