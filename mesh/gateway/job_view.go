package gateway

import (
	"context"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/gateway/internal/fleet"
	"idlemesh/mesh/gateway/internal/receipt"
	"idlemesh/mesh/gateway/internal/rendezvous"
	"idlemesh/mesh/gateway/internal/verifier"
	"idlemesh/mesh/wire"
)

// A jobView answers the services' questions about jobs. It implements the Jobs interface of each service, and returns
// only copies, so that no service holds a job or its lock.
type jobView struct{ g *Gateway }

// withJob calls f under the lock of a job, if the job is in memory.
func (v jobView) withJob(ref record.Ref, f func(*job)) {
	if j := v.g.jobs.get(ref); j != nil {
		j.mu.Lock()
		defer j.mu.Unlock()
		f(j)
	}
}

func (v jobView) HasJobs(tenant record.NodeID) bool { return v.g.jobs.loadOf(tenant).jobs > 0 }

func (v jobView) Budgets(tenant record.NodeID) record.Amount { return v.g.jobs.budgetsOf(tenant) }

func (v jobView) OutputLimits(provider record.NodeID) []uint64 {
	return v.g.jobs.outputLimits(provider)
}

func (v jobView) RunsOn(tenant, node record.NodeID) bool { return v.g.jobs.runsOn(tenant, node) }

func (v jobView) IsOpen(ref record.Ref) bool {
	j := v.g.jobs.get(ref)
	if j == nil {
		return false
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	return !j.endedLocked()
}

func (v jobView) IsRunning(ref, lease record.Ref) (running bool) {
	v.withJob(ref, func(j *job) {
		running = v.g.jobs.ofLease(lease) != nil
		for _, a := range j.attempts { // A new lease is not in the ledger yet.
			running = running || a.Lease.Ref() == lease
		}
	})
	return running
}

func (v jobView) RestoreData(ctx context.Context, ref record.Ref) error {
	j, err := v.g.lookUp(ctx, ref)
	if err != nil {
		return err
	}
	for e, err := range v.g.env.Ledger.Query(ctx, wire.QueryRequest{Job: ref}) {
		if err != nil {
			return err
		}
		j.mu.Lock()
		v.g.restoreDataLocked(j, e)
		j.mu.Unlock()
	}
	return nil
}

func (v jobView) Demand(ref record.Ref) (d fleet.Demand, waits bool) {
	v.withJob(ref, func(j *job) {
		if j.state.supervised() {
			d = j.demandLocked(v.g.waitingLocked(j, v.g.env.Now()))
		}
	})
	return d, len(d.Tasks) > 0
}

func (v jobView) Waiting(match func(record.Job) bool, limit int) (list []record.Job) {
	for _, j := range v.g.jobs.withRole(roleSupervisor) {
		if len(list) == limit || !match(j.signed.Value) {
			continue
		}
		j.mu.Lock()
		for range j.plan.Todo(v.g.env.Now()) {
			list = append(list, j.signed.Value)
			break
		}
		j.mu.Unlock()
	}
	return list
}

func (v jobView) Terms(ctx context.Context, ref record.Ref) (record.Job, error) {
	j, err := v.g.lookUp(ctx, ref)
	if err != nil {
		return record.Job{}, err
	}
	return j.signed.Value, nil
}

func (v jobView) Unchecked(ctx context.Context, r record.Signed[record.Receipt]) (verifier.Task, bool) {
	j, err := v.g.lookUp(ctx, r.Value.Job)
	if err != nil {
		return verifier.Task{}, false
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	for _, s := range j.plan.Tasks[r.Value.Shard].Settlements() {
		if s.Receipt.Value.Lease == r.Value.Lease && s.Checked == 0 {
			return j.settledLocked(s), true
		}
	}
	return verifier.Task{}, false
}

func (v jobView) SetDisputed(ref, lease record.Ref, disputed bool) {
	v.withJob(ref, func(j *job) {
		delete(j.disputed, lease)
		if disputed {
			j.disputed[lease] = true
		}
		v.g.scheduleLocked(j)
	})
}

func (v jobView) SetAudit(ref record.Ref, shard uint32, summary string) {
	v.withJob(ref, func(j *job) { j.tasks[shard].audit = summary[:min(len(summary), receipt.MaxText)] })
}

func (v jobView) CountCalls(ctx context.Context, q wire.RoutesRequest) error {
	j, err := v.g.find(ctx, q.Job)
	if err != nil {
		return err
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	for _, us := range q.Samples {
		j.served.add(time.Duration(us) * time.Microsecond)
	}
	j.served.calls += uint64(q.Calls) - uint64(len(q.Samples))
	return nil
}

func (v jobView) ServiceLeases(ctx context.Context, ref record.Ref) ([]wire.Route, error) {
	j, err := v.g.find(ctx, ref)
	if err != nil {
		return nil, err
	}
	return v.g.serviceLeases(j)
}

func (v jobView) Running(ref record.Ref) (r rendezvous.Running) {
	v.withJob(ref, func(j *job) {
		r = rendezvous.Running{Tenant: j.signed.By(), Blobs: j.body.Blobs()}
		for _, a := range j.attempts {
			r.Leases = append(r.Leases, a.route())
		}
	})
	return r
}

func (v jobView) AllRunning(match func(tenant record.NodeID) bool) (list []rendezvous.Running) {
	for _, j := range v.g.jobs.withRole(roleSupervisor) {
		if match(j.signed.By()) {
			list = append(list, v.Running(j.ref))
		}
	}
	return list
}
