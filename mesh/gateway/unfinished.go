package gateway

import (
	"context"
	"maps"
	"slices"

	"idlemesh/ledger/record"
	"idlemesh/mesh/gateway/internal/env"
	"idlemesh/mesh/gateway/internal/storage"
	"idlemesh/mesh/wire"
)

// This file gives a tenant what a task has done before its end: its latest snapshot and its metrics.

// snapshotsLocked returns the snapshots of the job's tasks that have not succeeded, by shard.
func (j *job) snapshotsLocked() map[uint32]storage.Snapshot {
	all := map[uint32]storage.Snapshot{}
	for shard, t := range j.tasks {
		if t.snapshot != nil {
			all[uint32(shard)] = t.snapshot.Snapshot
		}
	}
	return all
}

// snapshotOf returns a map from the shard to its task's snapshot, or nil if the task has none.
func (j *job) snapshotOf(shard uint32) map[uint32]storage.Snapshot {
	j.mu.Lock()
	defer j.mu.Unlock()
	if s := j.tasks[shard].snapshot; s != nil {
		return map[uint32]storage.Snapshot{shard: s.Snapshot}
	}
	return nil
}

// listCheckpoints sends the snapshots that this gateway has of a job's tasks, and lets the tenant download them.
func (g *Gateway) listCheckpoints(
	ctx context.Context, _ wire.Caller, q wire.JobQuery, send func(wire.Checkpoint) error,
) error {
	j, err := g.findCurrent(ctx, q.Job)
	if err != nil || g.storage.IsErased(q.Job) {
		return err
	}
	all := map[uint32]storage.Snapshot{}
	maps.Copy(all, g.storage.LoadSnapshots(j.ref, j.signed.Value.Shards))
	j.mu.Lock()
	maps.Copy(all, j.snapshotsLocked())
	maps.DeleteFunc(all, func(shard uint32, s storage.Snapshot) bool {
		r := j.tasks[shard].receipt
		return r != nil && r.Value.ExitCode() == 0 || j.isRejectedLocked(shard, s.Lease) ||
			j.plan.Tasks[shard].IsRefuted() || j.isRefutedLocked(shard, &snapshot{Snapshot: s}) || j.isRefutedPoolLocked()
	})
	j.mu.Unlock()
	for _, shard := range slices.Sorted(maps.Keys(all)) {
		s := all[shard].Snapshot
		g.storage.Grant(j.signed.By(), g.env.Now()+record.Span(env.TransferAllowance), s.Blob)
		if err := send(wire.Checkpoint{Shard: shard, Snapshot: s}); err != nil {
			return err
		}
	}
	return nil
}

// isRejectedLocked reports whether a check has rejected a settled lease of a task.
func (j *job) isRejectedLocked(shard uint32, lease record.Ref) bool {
	for _, s := range j.plan.Tasks[shard].Settlements() {
		if s.Lease.Ref() == lease && s.Checked.Rejects() {
			return true
		}
	}
	return false
}

// taskMetrics fetches a task's metrics from its provider. The reply is empty if the provider does not have them.
func (g *Gateway) taskMetrics(ctx context.Context, _ wire.Caller, q wire.MetricsRequest) (wire.MetricsReply, error) {
	return queryLease(ctx, g, "metrics", wire.LeaseMetrics, q)
}

// taskProfile fetches a task's profile from its provider.
func (g *Gateway) taskProfile(ctx context.Context, _ wire.Caller, q wire.MetricsRequest) (wire.ProfileReply, error) {
	return queryLease(ctx, g, "profile", wire.LeaseProfile, q)
}

// queryLease asks the provider of a task's latest attempt about its lease. The reply is empty if that call fails.
func queryLease[Reply any](
	ctx context.Context, g *Gateway, what string, rpc wire.RPC[wire.LeaseQuery, Reply], q wire.MetricsRequest,
) (rep Reply, _ error) {
	j, err := g.findCurrent(ctx, q.Job)
	if err != nil {
		return rep, err
	}
	if q.Shard >= j.signed.Value.Shards {
		return rep, wire.Refuse(wire.NotFound, what+": the job has no such task")
	}
	if !j.signed.Value.HasGateway(g.env.ID) {
		return rep, wire.Refuse(wire.Unavailable, wire.NotTheJobsGateway)
	}
	j.mu.Lock()
	t := j.plan.Tasks[q.Shard]
	j.mu.Unlock()
	// With record.CheckAll, the tenant wants no output before its check.
	if t.Attempt == 0 || j.signed.Value.Check == record.CheckAll && !t.Checked.Accepts() {
		return rep, nil
	}
	ctx, cancel := context.WithTimeout(ctx, env.ProviderTimeout)
	defer cancel()
	rep, err = wire.Call(ctx, g.env.Open, t.Node, rpc, wire.LeaseQuery{Lease: t.Lease})
	if err != nil {
		g.env.Log.Debug(what, "job", j.ref.JobID(), "node", t.Node.Short(), "err", err)
		var empty Reply
		return empty, nil
	}
	return rep, nil
}
