package executor

import (
	"idlemesh/ledger/record"
	"idlemesh/mesh/provider/internal/lease"
	"idlemesh/mesh/wire"
	"idlemesh/sandbox"
)

// enter records that a run has entered a new stage, which the following heartbeats report.
func (ex *Executor) enter(l *lease.Lease, s wire.Stage) {
	ex.reportActivity(l, wire.Activity{Stage: s})
}

func (ex *Executor) reportActivity(l *lease.Lease, a wire.Activity) {
	a.Sharing = ex.host.OccupiedSlots()
	l.ReportActivity(a)
}

// Used meters the run's usage and reports its activity to the gateway. It returns false while the lease's payments do
// not cover that usage, which pauses the guest. It implements sandbox.UsageListener.
func (r *run) Used(u sandbox.Usage) bool {
	paid := r.l.MeterSince(r.ex.env.Now(), func(billed sandbox.Usage) record.Usage {
		return r.ex.usageWithRent(r.l, usageSince(u, billed))
	})
	if r.chain != nil {
		r.chain.tick()
	}
	a := wire.Activity{Ticks: u.Fuel + u.Work + u.Kernel + u.Idle, Work: record.Work(u.Work), Fuel: u.Fuel}
	a.Busy = r.ex.host.BusyTime(r.l, u.Kernel)
	if paid {
		a.Stage = wire.Running
	}
	r.ex.reportActivity(r.l, a)
	return paid
}

// usageSince returns what a run has used after an earlier point.
func usageSince(u, earlier sandbox.Usage) sandbox.Usage {
	subtract := func(total *uint64, part uint64) { *total -= min(*total, part) }
	subtract(&u.Wall, earlier.Wall)
	subtract(&u.CPU, earlier.CPU)
	subtract(&u.Work, earlier.Work)
	subtract(&u.Kernel, earlier.Kernel)
	subtract(&u.FLOP, earlier.FLOP)
	subtract(&u.Bytes, earlier.Bytes)
	subtract(&u.Fuel, earlier.Fuel)
	subtract(&u.Idle, earlier.Idle)
	return u
}

// usageWithRent returns a run's usage with the rent that is due under its lease.
func (ex *Executor) usageWithRent(l *lease.Lease, u sandbox.Usage) record.Usage {
	return ex.usage(u).WithRent(l.Signed.Value.Rent, u.Idle)
}

// billableWork converts a run's resource usage to metered work.
func (ex *Executor) billableWork(u sandbox.Usage) record.Work {
	return record.Work(u.Work) + ex.env.MeshFile.Params.GuestWork(u.Fuel)
}

// usage converts the sandbox's usage to the ledger's record.Usage.
func (ex *Executor) usage(u sandbox.Usage) record.Usage {
	return record.Usage{Meter: record.Fuel, Fuel: u.Fuel, Wall: u.Wall, CPU: u.CPU, Kernel: u.Kernel, FLOP: u.FLOP,
		Bytes: u.Bytes, Memory: u.Memory,
		Work: ex.billableWork(u)}
}

// telemetryOf returns the summary for a run's receipt. An unchecked job gets none, because its tenant may run a release
// that cannot decode the field.
func (ex *Executor) telemetryOf(r *run) *record.Telemetry {
	if r.l.Job.Value.Check == record.Unchecked {
		return nil
	}
	return ex.host.SensorsOf(r.l).Since(r.sensors)
}
