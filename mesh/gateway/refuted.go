package gateway

import (
	"context"
	"slices"

	"idlemesh/ledger/record"
	"idlemesh/mesh/plan"
)

// A task resumes before its earlier lease has been checked. This file makes it start again if that check fails.

// followsLineageLocked reports whether each task's state comes only from its own earlier leases. A rank of a pool
// shares the state of the others, and a durable service has no beginning to return to.
func (j *job) followsLineageLocked() bool { return !j.body.Pool && !j.signed.Value.IsDurable() }

// isRefutedLocked reports whether a task's snapshot holds work that a check has rejected.
func (j *job) isRefutedLocked(shard uint32, s *snapshot) bool {
	t, work := j.plan.Tasks[shard], s.Used.Work
	isSaver := func(x plan.Settlement) bool { return x.Receipt.Value.Lease == s.Lease }
	if !slices.ContainsFunc(t.Interim, isSaver) {
		work -= min(work, s.LeaseWork)
	}
	return j.followsLineageLocked() && t.HoldsRefutedWork(work)
}

// runsOnRefutedState reports whether an attempt has resumed from work that a check has rejected since.
func (a *attempt) runsOnRefutedState() bool {
	j, shard := a.job, a.Lease.Value.Shard
	j.mu.Lock()
	defer j.mu.Unlock()
	if a.From != nil {
		return j.followsLineageLocked() && j.plan.Tasks[shard].HoldsRefutedWork(a.From.Used.Work)
	}
	s := j.tasks[shard].snapshot // After a restart of the gateway, only this shows where the run began.
	return !a.Fresh && s != nil && j.isRefutedLocked(shard, s)
}

// stopIfRefuted asks for the interim receipt of a run that can only lead to a wrong result. Its provider is paid for
// the work so far. The request is repeated with each heartbeat, in case it was lost.
func (g *Gateway) stopIfRefuted(a *attempt) {
	if g.env.Level() < record.LevelDelivery || !a.isRefuted && !a.runsOnRefutedState() {
		return
	}
	if !a.isRefuted {
		a.isRefuted = true
		g.env.Log.Warn("restarting a task whose snapshot was refuted", "job", a.job.ref.JobID(), "shard", a.Lease.Value.Shard)
	}
	g.env.Work.Go(func(ctx context.Context) { _ = g.stop(ctx, a.Lease, 1) })
}
