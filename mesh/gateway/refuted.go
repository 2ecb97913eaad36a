package gateway

import (
	"context"
	"slices"

	"idlemesh/mesh/internal/plan"
	"idlemesh/mesh/wire"
)

// A task may resume from an earlier lease's snapshot before that lease has been checked. If the check then fails, this
// file restarts the task from the beginning, or ends the job if its tasks cannot restart.

// followsLineageLocked reports whether each task's state comes only from its own earlier leases, so that the task can
// restart alone. A pool's rank also depends on the other ranks, and a durable service cannot return to its beginning.
func (j *job) followsLineageLocked() bool { return !j.body.Pool && !j.signed.Value.IsDurable() }

// isRefutedLocked reports whether a task's snapshot holds work that a check has rejected.
func (j *job) isRefutedLocked(shard uint32, s *snapshot) bool {
	t, work := j.plan.Tasks[shard].UpTo(s.Lease), s.Used.Work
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
	if !a.isRefuted && !a.runsOnRefutedState() {
		return
	}
	if !a.isRefuted {
		a.isRefuted = true
		g.env.Log.Warn("restarting a task whose snapshot was refuted", "job", a.job.ref.JobID(), "shard", a.Lease.Value.Shard)
	}
	g.env.Work.Go(func(ctx context.Context) { _ = g.stop(ctx, a.Lease, 1) })
}

// discardIfRefutedLocked forgets the snapshot of a task that is about to be leased, if the snapshot holds rejected
// work. It also removes the snapshot's record on disk. Otherwise a restarted gateway would take it for the new run's
// state.
func (g *Gateway) discardIfRefutedLocked(j *job, shard uint32) {
	if s := j.tasks[shard].snapshot; s != nil && j.isRefutedLocked(shard, s) {
		j.tasks[shard].snapshot = nil
		g.storage.DiscardSnapshot(j.signed, s.Lease)
	}
}

// isRefutedPoolLocked reports whether a check has rejected a lease of an elastic pool. Every rank has then used that
// lease's messages.
func (j *job) isRefutedPoolLocked() bool {
	return j.signed.Value.HasDigests() && slices.ContainsFunc(j.plan.Tasks, plan.Task.HasRejection)
}

// errRefuted is the error of a service that has built on the snapshot of a rejected lease.
func errRefuted() *wire.Error {
	return &wire.Error{Code: wire.Unverified, Text: "a check has rejected some of the service's calls",
		Next: "discard its replies, and submit the job again"}
}

// endIfRefutedLocked ends a job whose state is wrong, and which cannot start again. The caller of a durable service has
// used its replies, and a rank of a pool has passed its results on to the others.
func (g *Gateway) endIfRefutedLocked(j *job) {
	switch {
	case j.plan.Cancelled():
		return
	case j.signed.Value.IsDurable() && j.plan.Tasks[0].IsRefuted():
		j.abortLocked(errRefuted())
	case j.plan.Live()+j.plan.Waiting() > 0 && j.isRefutedPoolLocked():
		j.abortLocked(&wire.Error{Code: wire.Unverified, Text: "a check has rejected the work of one of the pool's tasks",
			Next: "discard its outputs, and submit the job again"})
	default:
		return
	}
	g.fleet.Drop(j.ref)
	for _, l := range j.runningLocked() {
		g.halt(l)
	}
}
