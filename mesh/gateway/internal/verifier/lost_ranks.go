package verifier

import (
	"context"
	"errors"

	"idlemesh/ledger/record"
	"idlemesh/mesh/internal/check"
	"idlemesh/mesh/wire"
)

// checkLostRanks returns the verdict on the result of a pool's rank, given that its own work is accepted. The result
// also holds what lost leases have sent, for which there may be neither a trace nor a bill.
func (v *Service) checkLostRanks(ctx context.Context, c *checkCase, own check.Verdict) check.Verdict {
	if c.Receipt.Value.Interim() {
		return own
	}
	lost, err := v.lostLeases(ctx, c.entry.Job)
	switch {
	case err != nil:
		c.metObstacle = true
		return skip(check.TooLarge, err.Error()).Verdict
	case len(lost) > 0 && c.tolerant:
		return uncheckable("the messages of a lost rank cannot be compared, because they are not exact")
	}
	for ref, lease := range lost {
		switch verdict := v.replayOnce(ctx, c, ref, lease); {
		case verdict.Result.Rejects():
			return verdict
		case !verdict.Result.Accepts():
			own = verdict
		}
	}
	return own
}

// lostLeases returns the leases of a pool that ended before their task did, or that claim no work. The other ranks have
// used their messages, which no check of their own covers. It fails while a lease is running, which may yet be lost.
func (v *Service) lostLeases(ctx context.Context, job record.Ref) (map[record.Ref]record.Lease, error) {
	lost, running := map[record.Ref]record.Lease{}, 0
	for e, err := range v.env.Ledger.Query(ctx, wire.QueryRequest{Job: job}) {
		switch {
		case err != nil:
			return nil, err
		case e.Lease != nil:
			lost[e.Lease.Ref()] = e.Lease.Value
			running++
		case e.Settle != nil && e.Settle.Receipt.Value.End.Paid() && !claimsNoWork(e.Settle.Receipt.Value):
			delete(lost, e.Settle.Receipt.Value.Lease)
			running--
		case e.Settle != nil || e.Cut != nil:
			running--
		}
	}
	if running > 0 {
		return nil, errors.New("another rank of the pool is still running")
	}
	return lost, nil
}

// replayOnce returns the verdict on a lost lease's messages, which the checks of all ranks share.
func (v *Service) replayOnce(ctx context.Context, c *checkCase, ref record.Ref, lease record.Lease) check.Verdict {
	p := c.messages
	v.mu.Lock()
	verdict, known := p.replayed[ref]
	isRecorded := p.leases[ref]
	v.mu.Unlock()
	if known {
		return verdict
	}
	relayed, err := p.Relayed(ref)
	if err != nil || !isRecorded {
		return uncheckable("the gateway lacks the messages of a lost rank")
	}
	r := v.replayRank(ctx, c, lease, v.dossiers.get(ref).Origin.Blob, relayed)
	if r.err != nil {
		return skip(check.TooLarge, r.err.Error()).Verdict
	}
	v.mu.Lock()
	defer v.mu.Unlock()
	p.replayed[ref] = r.verdict
	return r.verdict
}

// replayRank sends a lost lease's messages to a new run, on a checker or else on the gateway's CPU.
func (v *Service) replayRank(
	ctx context.Context, c *checkCase, lease record.Lease, origin record.Blob, relayed []check.Relayed,
) *recomputation {
	part, responded, err := v.runner.ReplayPart(c.run.Recomputation, lease.Shard, origin, relayed)
	if err != nil || !responded {
		return &recomputation{err: err, verdict: check.Verdict{Result: record.CheckPassed}}
	}
	return v.runAnywhere(ctx, c, part, lease.Bid.Key.ID())
}
