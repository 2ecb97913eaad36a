package gateway

import (
	"errors"

	"idlemesh/ledger/record"
	"idlemesh/mesh/gateway/internal/storage"
	"idlemesh/mesh/internal/plan"
	"idlemesh/mesh/wire"
)

// A snapshot is the latest saved state of an unfinished task.
type snapshot struct {
	storage.Snapshot
	resumes int // number of leases that have resumed from the snapshot
	// The requires field holds the features that a provider needs to resume from the snapshot.
	requires record.Features
}

// maxResumes is how many leases may resume from one snapshot. If they all fail before saving a newer one, the
// snapshot itself may be the cause, so the task restarts from the beginning.
const maxResumes = 3

// saveReportedSnapshot saves the run's latest snapshot, but only once its lease is in the ledger. A lease that never
// reaches the ledger cannot be checked or fined, so no other lease may resume from its state.
func (g *Gateway) saveReportedSnapshot(a *attempt) {
	if len(a.saved.Saved) == 0 || a.Terms.IsDurable() { // Only a settlement changes the state of a durable service.
		return
	}
	select {
	case <-a.inLedger:
		g.saveSnapshot(a, a.saved)
		a.saved = wire.LeaseEvent{}
	default:
	}
}

// saveSnapshot keeps a snapshot that a provider has uploaded and reported, in place of the task's previous one.
func (g *Gateway) saveSnapshot(a *attempt, e wire.LeaseEvent) {
	j := a.job
	s, err := g.storage.OpenSnapshot(j.signed, a.provider(), e.Saved)
	if err != nil {
		g.env.Log.Warn("snapshot", "job", j.ref.JobID(), "node", a.provider().Short(), "err", err)
		return
	}
	own, replaced, fresh := g.acceptSnapshot(a, s, e.Before)
	if !fresh {
		return
	}
	g.fleet.MarkSavable(j.signed.By(), a.Body.Module.Ref)
	err = g.storage.SaveSnapshot(a.Lease, e.Saved, own)
	// The replaced snapshot must stay if writing the new record failed, because a restart would still find the old
	// record.
	mayBeNeeded := err != nil || j.otherTaskHas(a.Lease.Value.Shard, replaced)
	g.storage.ReleaseSnapshot(j.signed, a.provider(), replaced, mayBeNeeded)
	if w := e.SavedWork; w != nil && w.Receipt.Value.Interim() && w.Receipt.Value.Usage.Work <= own {
		err = errors.Join(err, g.storage.KeepSavedWork(a.Lease, *w))
	}
	if err != nil {
		g.env.Log.Warn("cannot persist snapshot record", "job", j.ref.JobID(), "err", err)
	}
}

// acceptSnapshot makes s the task's latest snapshot, unless it is a duplicate or older. It returns the part of the
// snapshot's work that was done under this lease, and the previous snapshot's blob. The last argument is the rest of
// that work as the provider reports it, which is needed only after a takeover.
func (g *Gateway) acceptSnapshot(
	a *attempt, s record.Snapshot, before record.Work,
) (own record.Work, replaced record.Blob, fresh bool) {
	j, l := a.job, a.Lease.Value
	j.mu.Lock()
	defer j.mu.Unlock()
	was := j.tasks[l.Shard].snapshot
	if was != nil && (was.Used.Work > s.Used.Work || was.Blob.Ref == s.Blob.Ref) {
		return 0, replaced, false
	}
	if was != nil {
		replaced = was.Blob
	}
	own = s.Used.Work
	switch {
	case a.From != nil:
		own -= min(own, a.From.Used.Work)
	// The gateway has restarted. The previous snapshot is one that this lease either produced or resumed from, unless
	// another gateway supervised the job in between.
	case a.logged == leaseRecovered && was != nil && !a.Terms.Replicated():
		own -= was.Used.Work
		if was.Lease == a.Lease.Ref() {
			own += was.LeaseWork
		}
	default:
		own -= min(own, before)
	}
	saved := &snapshot{Snapshot: storage.Snapshot{Snapshot: s, Lease: a.Lease.Ref(), LeaseWork: own}}
	saved.requires = g.fleet.Features(a.provider()) & record.FeatureSnapshots
	j.tasks[l.Shard].snapshot = saved
	return own, replaced, true
}

// otherTaskHas reports whether a blob is the snapshot of any task but one.
func (j *job) otherTaskHas(except uint32, b record.Blob) bool {
	j.mu.Lock()
	defer j.mu.Unlock()
	for shard := range j.tasks {
		if s := j.tasks[shard].snapshot; s != nil && s.Blob.Ref == b.Ref && uint32(shard) != except {
			return true
		}
	}
	return false
}

// snapshotLocked returns the task's snapshot if this attempt produced it, and nil otherwise.
func (a *attempt) snapshotLocked() *snapshot {
	if s := a.job.tasks[a.Lease.Value.Shard].snapshot; s != nil && s.Lease == a.Lease.Ref() {
		return s
	}
	return nil
}

// resumePointLocked returns the snapshot that a task's next lease resumes from, both as its provider gets it and as it
// was saved. Both are nil for a fresh start.
func (j *job) resumePointLocked(shard uint32) (*record.Snapshot, *storage.Snapshot) {
	s := j.tasks[shard].snapshot
	if s == nil {
		return nil, nil
	}
	if s.resumes++; s.resumes > maxResumes {
		j.tasks[shard].snapshot = nil
		return nil, nil
	}
	saved := s.Snapshot
	from := saved.Snapshot
	from.Used = from.Used.WithRent(0, 0) // The rent belongs to the lease that saved the snapshot.
	return &from, &saved
}

// dropDamagedSnapshot reports whether a run was to resume from a snapshot that the store has found damaged, and that no
// standby has. The task then starts again. A durable service cannot, because it has answered calls, so it ends.
func (g *Gateway) dropDamagedSnapshot(a *attempt) bool {
	if a.From == nil || a.Terms.Replicated() || g.storage.Has([]record.Blob{a.From.Blob}) {
		return false
	}
	j := a.job
	j.mu.Lock()
	defer j.mu.Unlock()
	t := &j.tasks[a.Lease.Value.Shard]
	if t.snapshot == nil || t.snapshot.Blob.Ref != a.From.Blob.Ref {
		return false
	}
	damage := &wire.Error{Code: wire.Internal, Next: "submit it again, and ask the operator to check that disk",
		Text: "the snapshot is damaged on the disk of gateway " + g.env.ID.Short()}
	a.err = damage
	if a.Terms.IsDurable() {
		j.abortLocked(damage)
	} else {
		t.snapshot = nil
	}
	return true
}

// loadSnapshotsLocked restores the snapshots of a job's unfinished tasks after a restart.
func (g *Gateway) loadSnapshotsLocked(j *job) {
	for shard, s := range g.storage.LoadSnapshots(j.ref, j.signed.Value.Shards) {
		if p := j.plan.Tasks[shard].Phase; j.tasks[shard].snapshot == nil && (p == plan.Waiting || p == plan.Leased) {
			j.tasks[shard].snapshot = &snapshot{Snapshot: s}
		}
	}
}
