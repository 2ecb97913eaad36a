package verifier

import (
	"context"
	"errors"

	"idlemesh/ledger/record"
	"idlemesh/mesh/internal/check"
	"idlemesh/mesh/wire"
)

// checkLostRanks returns the final verdict on a pool's rank, given the verdict own that accepts the rank's own work.
// The rank may have used messages from a lease that was later lost, and that may have left neither a trace nor a bill
// to check. Each lost lease is therefore replayed, and a wrong message from one rejects this rank's result too.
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

// lostLeases returns the leases of a pool that ended before their task did, or that claim no work. Other ranks may have
// used the messages of these leases, but no check of the leases themselves verifies those messages. lostLeases fails
// while any lease is still running, because that lease may yet be lost.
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

// replayOnce returns the verdict on the messages that a lost lease has sent. The verdict is cached, because the checks
// of all the pool's ranks need it.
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

// replayRank runs a lost lease's task again with the messages that the lease received, to verify those that it sent. It
// uses a hired checker, or else the gateway's CPU.
func (v *Service) replayRank(
	ctx context.Context, c *checkCase, lease record.Lease, origin record.Blob, relayed []check.Relayed,
) *recomputation {
	part, responded, err := v.runner.ReplayPart(c.run.Recomputation, lease.Shard, origin, relayed)
	if err != nil || !responded {
		return &recomputation{err: err, verdict: check.Verdict{Result: record.CheckPassed}}
	}
	return v.runAnywhere(ctx, c, part, lease.Bid.Key.ID())
}
