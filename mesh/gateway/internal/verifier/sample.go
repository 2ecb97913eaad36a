package verifier

import (
	"context"
	"slices"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/gateway/internal/env"
	"idlemesh/mesh/gateway/internal/follower"
	"idlemesh/mesh/gateway/internal/receipt"
	"idlemesh/mesh/internal/check"
	"idlemesh/mesh/market/verify"
	"idlemesh/mesh/wire"
)

// A stake holds the facts that set a task's sampling rate.
type stake struct {
	passed            uint32 // the provider's earlier cases of this kind
	price, collateral record.Amount
	// These fields name the reasons why a wrong result could not be fined.
	tolerant, constrained bool
}

// rate returns the share of such tasks that are tested, in ppm.
func (s stake) rate() uint32 {
	rate := max(verify.CheckRate(s.passed, s.price, s.collateral), verify.ExcuseRate(s.constrained, false))
	if s.tolerant {
		return max(rate, verify.UnfinedRate(s.passed))
	}
	return rate
}

// sample decides whether a task is tested. The draw is the gateway's signature over the receipt, which the provider has
// already signed and cannot predict.
func (v *Service) sample(r record.Signed[record.Receipt], s stake) (bool, error) {
	beacon, err := record.Sign(v.env.Key, verify.Draw{Of: r.Ref()})
	return err == nil && verify.Drawn(beacon.Ref(), r.Ref(), s.rate()), err
}

// Draw decides whether a task that is about to be settled will be checked. The provider learns the decision only from
// the settlement. The manifest m is the provider's list of results. inDoubt says that an earlier lease of the task was
// drawn and has not passed its check.
func (v *Service) Draw(ctx context.Context, t Task, m record.Manifest, inDoubt bool) (bool, error) {
	r, provider := t.Receipt.Value, t.Receipt.By()
	switch mode := t.Job.Value.Check; {
	case mode == record.Unchecked || !r.End.Paid() && (!r.Interim() || t.Paid == 0 && !r.SavesState()):
		return false, nil
	case r.End == record.Saved && !r.SavesState(): // The lease only waited, which no recomputation can verify.
		return false, nil
	case mode == record.CheckAll:
	// A node that checked itself would prove nothing.
	case provider == v.env.ID && !v.hasOtherMachine(t.Job) || v.runner == nil || claimsNoWork(r):
		return false, nil
	case inDoubt || v.isAlwaysDrawn(t, m):
	default:
		s := stake{price: t.Paid, constrained: m.Trace == nil}
		s.passed, s.collateral = v.standing(ctx, provider)
		if t.Job.Value.IsDurable() {
			s.passed += v.pendingChecks(r.Job, provider)
		}
		if m.Trace != nil {
			s.tolerant, s.constrained = m.Trace.Tolerant, m.Trace.Constrained
		}
		untraced, _ := v.isUntraced(t, m) // A trace that cannot be read yet is left to the draw.
		if drawn, err := v.sample(t.Receipt, s); !drawn && !untraced {
			return false, err
		}
	}
	return true, nil
}

// claimsNoWork reports whether a receipt says that its task never ran, so that it has nothing to check.
func claimsNoWork(r record.Receipt) bool { return r.End != record.Exited && r.Usage.Billable() == 0 }

// isAlwaysDrawn reports whether a task must be checked regardless of the random sample. That holds if its outputs have
// not reached the gateway, because they must not be paid unseen. It also holds for a pool's rank, whose result includes
// the work of all other ranks.
func (v *Service) isAlwaysDrawn(t Task, m record.Manifest) bool {
	return t.Job.Value.HasDigests() || !v.runner.Blobs.Has(t.Receipt.Value.Outputs) || !v.data.Has(receipt.Outputs(m))
}

type cachedAmount struct {
	amount record.Amount
	until  record.Millis
}

// standing returns the checks that a provider has passed, and its collateral. The collateral is zero if the balances
// cannot be read, and is not read during probation, when every task is checked anyway.
func (v *Service) standing(ctx context.Context, provider record.NodeID) (passed uint32, collateral record.Amount) {
	v.mu.Lock()
	passed, c := v.passedLocked(provider), v.collateral[provider]
	v.mu.Unlock()
	if passed >= record.ProbationChecks && c.until < v.env.Now() {
		b, _ := v.env.Balance(ctx, provider)
		c = cachedAmount{b.Held + b.Staked, v.env.Now() + env.BalanceCacheTTL}
		v.mu.Lock()
		v.collateral[provider] = c
		v.mu.Unlock()
	}
	return passed, c.amount
}

// Settled decides whether a task that has just been settled is audited, and queues the audit. A task can be replayed
// only if it has a transcript and no secrets, which an auditor must not see.
func (v *Service) Settled(t Task, body record.Body) {
	r, provider := t.Receipt.Value, t.Receipt.By()
	if t.Job.Value.Check == record.Unchecked && t.Paid > 0 {
		v.countUnchecked(check.OptedOut)
	}
	if claimsNoWork(r) {
		v.Unbilled(t)
	}
	if v.auditor == (record.PublicKey{}) || t.Job.Value.Audit == record.AuditNone ||
		!body.Record || body.Secrets != nil || r.Root == (record.Ref{}) || !r.End.Paid() {
		return
	}
	// An audit takes no collateral, so the price does not raise its rate.
	v.mu.Lock()
	drawn, err := v.sample(t.Receipt, stake{passed: v.audited[provider]})
	if drawn {
		v.audited[provider]++
	}
	v.mu.Unlock()
	if err != nil {
		v.env.Log.Warn("audit", "job", r.Job.JobID(), "shard", r.Shard, "err", err)
	}
	if !drawn {
		return
	}
	release, ok := v.data.Hold(r.Job)
	if ok && !v.add(&pendingCase{Task: t, kind: kindAudit, deadline: time.Now().Add(auditTimeout), release: release}) {
		release()
	}
}

// These constants limit how far back a refund makes the gateway look for the provider's other results.
const (
	recheckAge  = 30 * env.Day
	maxRechecks = 1000
)

// recheckLocked queues checks of the retained results of a provider that entry e has just refunded. Nothing happens
// while the gateway is still reading old entries.
func (v *Service) recheckLocked(provider record.NodeID, e follower.Entry) {
	if !v.env.IsReady() {
		return
	}
	from := v.rechecked[provider]
	v.rechecked[provider] = e.Index
	v.env.Work.Go(func(ctx context.Context) {
		var settled []follower.Entry
		q := wire.QueryRequest{
			Node: provider, Kind: record.TypeSettle, Since: e.Time - recheckAge,
			Reverse: true, Size: e.Index, Limit: maxRechecks,
		}
		for s, err := range v.env.Ledger.Query(ctx, q) {
			if err != nil || s.Index < from {
				break
			}
			if s.By == v.env.ID && !s.Settle.Drawn && s.Settle.Receipt.By() == provider {
				settled = append(settled, s)
			}
		}
		for _, s := range slices.Backward(settled) {
			t, ok := v.jobs.Unchecked(ctx, s.Settle.Receipt)
			if ok && t.Job.Value.Check != record.Unchecked && s.Time+t.Job.Value.Retention >= v.env.Now() {
				v.add(&pendingCase{Task: t, kind: kindCheck, recheck: true})
			}
		}
	})
}
