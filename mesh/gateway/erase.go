package gateway

import (
	"context"

	"idlemesh/ledger/record"
	"idlemesh/mesh/wire"
)

// erase deletes this gateway's copies of an ended job's data. For a job without retention, it also tells the job's
// providers to delete theirs. It is idempotent, and the tenant calls it on each of the job's gateways.
func (g *Gateway) erase(ctx context.Context, _ wire.Caller, q wire.JobQuery) (rep wire.EraseReply, _ error) {
	j, err := g.findCurrent(ctx, q.Job)
	if err != nil {
		return rep, err
	}
	j.mu.Lock()
	over := j.endedLocked()
	j.mu.Unlock()
	switch {
	case !over:
		return rep, &wire.Error{Code: wire.Invalid, Text: "erase: the job has not ended",
			Next: "meshctl job cancel " + j.ref.JobID()}
	case j.signed.Value.Audit == record.AuditAny:
		return rep, wire.Refuse(wire.Invalid, "erase: the keepers audit this job, so its data is kept for disputes")
	}
	erase := g.storage.Erase
	if g.verifier.NeedsData(j.ref) {
		erase = g.storage.EraseAfterChecks
	}
	if rep, err = erase(j.signed); err != nil {
		return rep, err
	}
	j.mu.Lock()
	j.body = record.Body{Service: j.body.Service}
	j.mu.Unlock()
	if !j.signed.Value.NoRetention {
		return rep, nil
	}
	pending, freed, err := g.storage.EraseOnProviders(ctx, j.ref)
	rep.Pending = append(rep.Pending, pending...)
	rep.Bytes += uint64(freed)
	return rep, err
}
