package gateway

import (
	"context"

	"idlemesh/ledger/record"
	"idlemesh/mesh/gateway/internal/env"
	"idlemesh/mesh/gateway/internal/follower"
	"idlemesh/mesh/gateway/internal/storage"
	"idlemesh/mesh/wire"
)

// An outputRetainer keeps the outputs of ended tasks until their job's retention is over.
//
// Retention counts from a job's end, which is unknown when a task's outputs are stored, and a pin cannot be shortened.
// Outputs are therefore retained as if the job ended now, and renewed until it does. Retention ends on a whole hour, so
// a job needs one renewal an hour.
type outputRetainer struct {
	env     *env.Env
	jobs    *jobTable
	storage *storage.Service
}

// retainedOutputs tracks the outputs of an open job that belong on this gateway. A restart rebuilds it from the ledger.
type retainedOutputs struct {
	manifests []record.Ref  // only appended to, so a renewal can read it without the lock
	until     record.Millis // expiry that the last renewal has set
	kept      int           // how many of the manifests the storage has been told to keep until their download
}

// applyLocked notes the outputs of a settlement, and renews all outputs a last time when the job ends. That
// renewal is synchronous, because a gateway that starts from a checkpoint does not replay ended jobs.
func (o outputRetainer) applyLocked(j *job, e follower.Entry) {
	if e.Settle != nil && j.outputsBelongOn(o.env.ID, e) && e.Settle.Receipt.Value.Outputs != (record.Ref{}) {
		j.outputs.manifests = append(j.outputs.manifests, e.Settle.Receipt.Value.Outputs)
	}
	if !j.endedLocked() {
		return
	}
	if r, due := j.renewalLocked(j.logged.ended); due && r.Until >= o.env.Now() {
		if err := o.storage.Renew(j.signed, r); err != nil {
			o.env.Log.Warn("cannot extend the retention of outputs", "job", j.ref.JobID(), "err", err)
		}
	}
	o.storage.KeepResults(j.signed, j.resultsLocked(), j.logged.ended)
	j.outputs = retainedOutputs{}
}

// renewAll keeps the outputs of open jobs from expiring.
func (o outputRetainer) renewAll(ctx context.Context) {
	for _, ref := range o.jobs.openJobs() {
		j := o.jobs.get(ref)
		if j == nil || ctx.Err() != nil {
			continue
		}
		j.mu.Lock()
		r, due := j.renewalLocked(o.env.Now())
		if n := len(j.outputs.manifests); n > j.outputs.kept && !j.signed.Value.IsDurable() {
			o.storage.KeepResults(j.signed, j.resultsLocked(), 0)
			j.outputs.kept = n
		}
		j.mu.Unlock()
		if !due {
			continue
		}
		if err := o.storage.Renew(j.signed, r); err != nil {
			o.env.Log.Warn("cannot extend the retention of outputs; will retry", "job", ref.JobID(), "err", err)
			continue
		}
		j.mu.Lock()
		j.outputs.until = r.Until
		j.mu.Unlock()
	}
}

// renewalLocked returns the renewal that the job needs if it ends at the given time.
func (j *job) renewalLocked(end record.Millis) (_ storage.Renewal, due bool) {
	until := storage.OutputsUntil(j.signed.Value, end)
	covered := max(j.outputs.until, storage.OutputsUntil(j.signed.Value, j.logged.created))
	if until <= covered || len(j.outputs.manifests) == 0 {
		return storage.Renewal{}, false
	}
	failed := map[uint32]bool{}
	for shard, t := range j.tasks {
		if t.receipt != nil && t.receipt.Value.ExitCode() != 0 {
			failed[uint32(shard)] = true
		}
	}
	return storage.Renewal{Until: until, Manifests: j.outputs.manifests, Failed: failed}, true
}

// resultsLocked returns the manifests of the tasks' present results that belong on this gateway. It leaves out those of
// interrupted and rejected runs, which the tenant will never download.
func (j *job) resultsLocked() (manifests []record.Ref) {
	isHere := map[record.Ref]bool{}
	for _, ref := range j.outputs.manifests {
		isHere[ref] = true
	}
	for _, t := range j.tasks {
		if t.receipt != nil && isHere[t.receipt.Value.Outputs] {
			manifests = append(manifests, t.receipt.Value.Outputs)
		}
	}
	return manifests
}

// reportDownloads handles the ReportDownloads RPC.
func (g *Gateway) reportDownloads(ctx context.Context, _ wire.Caller, q wire.DownloadReport) (wire.Ack, error) {
	j, err := g.find(ctx, q.Job)
	if err != nil {
		return wire.Ack{}, err
	}
	return wire.Ack{}, g.storage.MarkFetched(j.signed, q.Files)
}
