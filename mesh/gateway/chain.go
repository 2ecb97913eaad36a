package gateway

import (
	"slices"

	"idlemesh/ledger/record"
	"idlemesh/mesh/gateway/internal/env"
	"idlemesh/mesh/gateway/internal/storage"
)

// This file follows a durable service through its chain of leases; see plan.Chain. The ledger says which snapshot is
// the service's state, so a restart and a takeover need nothing else.

// keepStateLocked makes the job's latest settled snapshot the one from which its task resumes. It reports false while
// that snapshot has yet to be copied here. The task must not start then, because it would lose its state.
func (g *Gateway) keepStateLocked(j *job) bool {
	if !j.signed.Value.IsDurable() || !g.env.IsReady() {
		return !j.signed.Value.IsDurable()
	}
	chain, t := j.plan.Tasks[0].Chain, &j.tasks[0]
	switch {
	case j.endedLocked():
		g.storage.ReleaseState(j.signed)
		g.dropKeptCallsLocked(j)
		if t.snapshot != nil && !g.storage.Has([]record.Blob{t.snapshot.Blob}) {
			t.snapshot = nil
		}
		return false
	case chain.State == record.Ref{}:
		return true
	case !j.usesLocked(g.env.ID):
		return false
	}
	s, isHere := g.storage.KeepState(j.signed, chain.State, chain.SavedBy)
	t.snapshot = nil
	if isHere {
		t.snapshot = &snapshot{Snapshot: storage.Snapshot{Snapshot: s}}
	}
	return isHere
}

// keepStandbyStates keeps the snapshots of the durable services for which this gateway is a standby.
func (g *Gateway) keepStandbyStates() {
	for _, j := range g.jobs.withRole(roleStandby) {
		if j.signed.Value.IsDurable() {
			j.mu.Lock()
			g.keepStateLocked(j)
			j.mu.Unlock()
		}
	}
}

// joinChainLocked initialises a durable service's attempt from its earlier leases: the snapshot from which it resumes,
// and how long the service has run.
func (a *attempt) joinChainLocked() {
	j := a.job
	chain := j.plan.Tasks[0].Chain
	a.Fresh = chain.State == record.Ref{}
	a.From, a.origin = nil, nil
	if s := j.tasks[0].snapshot; s != nil {
		a.From = new(s.Snapshot.Snapshot)
	}
	a.Awake = chain.Awake
	// The service keeps running between a receipt and its renewal, so a renewal also pays for calls from before it was
	// signed. Its work and rent are therefore bounded by the time since the whole run began.
	if a.Lease.Value.Renews != (record.Ref{}) {
		a.begin = chain.Began + chain.Idle - env.MaxClockSkew
		a.preemptDeadline.Store(int64(j.tasks[0].leavesBy))
	}
}

// nextLeaseLocked returns the lease that takes over a run after a settlement with the given payment. It reports false
// unless the provider has bid for one, and the service has time left.
func (a *attempt) nextLeaseLocked(now record.Millis, pay record.Amount, drawn bool) (_ record.Lease, ok bool) {
	j, bid, l := a.job, a.end.Renewal, a.Lease.Value
	if bid == nil || !a.end.Receipt.Value.SavesState() || bid.By() != a.provider() ||
		bid.Value.Device != l.Bid.Value.Device {
		return l, false
	}
	t := j.plan.Tasks[0]
	limit := record.Millis(a.Terms.Limits.Wall) + record.Span(env.OverrunAllowance(a.Terms))
	if a.logged != leaseUnwritten && t.Chain.Awake+now-t.Since > limit {
		return l, false
	}
	l.Bid, l.Renews, l.Beacon = *bid, record.RunOf(a.Lease), record.Ref{}
	l.Attempt++
	l.Epoch, l.Reserve = j.plan.Epoch, j.plan.RenewalReserve(pay, drawn)
	return l, true
}

// isAsleepLocked reports whether a durable service has no run. It also requires that no attempt is active, because the
// plan alone shows no lease in the moment between a settlement and its renewal.
func (j *job) isAsleepLocked() bool { return j.plan.IsAsleep() && len(j.attempts) == 0 }

// HostsService reports whether the gateway supervises an open lease of a durable service on its own node.
func (g *Gateway) HostsService() bool {
	return slices.ContainsFunc(g.jobs.withRole(roleSupervisor), func(j *job) bool {
		j.mu.Lock()
		defer j.mu.Unlock()
		return j.signed.Value.IsDurable() && j.plan.Live() > 0 && j.plan.Tasks[0].Node == g.env.ID
	})
}
