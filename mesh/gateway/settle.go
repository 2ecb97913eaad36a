package gateway

import (
	"context"
	"errors"
	"slices"

	"idlemesh/ledger/account"
	"idlemesh/ledger/record"
	"idlemesh/mesh/gateway/internal/follower"
	"idlemesh/mesh/gateway/internal/verifier"
	"idlemesh/mesh/internal/plan"
	"idlemesh/mesh/wire"
)

// settle verifies a receipt, stores the outputs and writes the settlement. Package ledger/account derives the payout,
// fee, holdback and refund from that entry.
func (g *Gateway) settle(ctx context.Context, a *attempt, preempted, moved bool) error {
	r := *a.end.Receipt
	a.Stopped = a.job.stopping()
	if err := a.Check(r.Value); err != nil {
		return err
	}
	var m record.Manifest
	var err error
	if r.Value.End == record.Saved {
		m, err = g.storage.StoreState(ctx, a.job.signed, a.Run, r.Value)
	} else {
		m, err = g.storage.StoreOutputs(ctx, a.job.signed, a.Run, r.Value, a.end.Manifest)
	}
	if err != nil {
		return err
	}
	if r.Value.End.Paid() && r.Value.ExitCode() != 0 { // The settlement may close the job.
		g.storage.KeepSnapshots(a.job.signed, a.job.snapshotOf(r.Value.Shard))
	}
	last, hasSnapshot := a.job.snapshotOf(r.Value.Shard)[r.Value.Shard]
	err = g.postReceipt(ctx, a, record.Settle{Receipt: r, Preempted: preempted, Moved: moved}, m)
	if err == nil && hasSnapshot && r.Value.End == record.Exited && r.Value.Exit == 0 {
		g.storage.DropSnapshot(a.job.signed, a.Lease.Value, last.Blob, a.job.otherTaskHas(r.Value.Shard, last.Blob))
	}
	return err
}

// postReceipt completes and writes a settlement.
func (g *Gateway) postReceipt(ctx context.Context, a *attempt, s record.Settle, m record.Manifest) error {
	level := g.env.Level()
	j, l, r := a.job, a.Lease.Value, s.Receipt
	j.mu.Lock()
	t, last := j.plan.Tasks[l.Shard], j.plan.Last(r)
	hasNotPassed := func(s plan.Settlement) bool { return s.Drawn || s.Checked != 0 && !s.Checked.Accepts() }
	inDoubt := r.Value.Before != nil && !a.Terms.IsDurable() && slices.ContainsFunc(t.Interim, hasNotPassed)
	settled := verifier.Task{Job: j.signed, Created: j.logged.created, Lease: a.Lease, Receipt: r, Origin: t.Chain.State}
	j.mu.Unlock()
	var list []record.Entry
	if a.logged == leaseUnwritten {
		list, t.Reserve = append(list, leaseEntry(a.Lease)), l.Reserve
	}
	v := record.Voucher{
		Lease: a.Lease.Ref(), Epoch: l.Epoch, N: a.payment.last.N + 1, Receipt: r.Ref(),
		Amount: account.PaymentTerms{Rate: l.Rate, Reserve: t.Reserve}.Settlement(level, r.Value, t.Vouched),
	}
	if r.Value.Billed(level) {
		v.Work = r.Value.Usage.Billable()
	}
	signed, err := record.Sign(g.env.Key, v)
	if err != nil {
		return err
	}
	settled.Paid = v.Amount
	drawn, err := g.verifier.Draw(ctx, settled, m, inDoubt)
	if err != nil {
		return err
	}
	s.Voucher, s.Last, s.Drawn = signed, last && !drawn, drawn
	list = append(list, record.Entry{Kind: record.TypeSettle, Stream: j.ref, Idem: r.Ref(), Settle: &s})
	j.mu.Lock()
	next, isRenewed := a.nextLeaseLocked(g.env.Now(), v.Amount, drawn)
	j.mu.Unlock()
	if isRenewed { // The entries are written together, so that no crash leaves the run without a lease.
		renewal, err := record.Sign(g.env.Key, next)
		if err != nil {
			return err
		}
		list = append(list, leaseEntry(renewal))
	}
	err = g.env.Ledger.Write(ctx, list...)
	if err == nil {
		g.verifier.Settled(settled, a.Body)
	}
	return err
}

// settleSavedWork ends a lost lease with the receipt of its last snapshot, and reports whether it could. Later work is
// not paid, because another provider is paid to redo it.
func (g *Gateway) settleSavedWork(ctx context.Context, a *attempt) bool {
	saved, ok := g.savedWork(a)
	if !ok {
		return false
	}
	if err := g.storage.StoreManifest(ctx, a.job.signed, saved); err != nil {
		a.err = errors.Join(a.err, err)
		return false
	}
	a.end = wire.LeaseEvent{Receipt: &saved.Receipt, Manifest: saved.Manifest}
	err := g.settle(ctx, a, g.endsAsPreempted(a), false)
	a.err = errors.Join(a.err, err)
	return err == nil
}

// preferSavedWork replaces a run's interim receipt with the receipt of the lease's last snapshot, if that bills more
// work. This happens when a lease has restarted from the beginning after both nodes shut down. The next lease resumes
// from the older, further snapshot, so the work up to that snapshot must be paid.
func (g *Gateway) preferSavedWork(ctx context.Context, a *attempt) {
	r := a.end.Receipt.Value
	if a.logged != leaseRecovered || r.End != record.NodeLost || !r.Interim() {
		return
	}
	saved, ok := g.savedWork(a)
	if ok && saved.Receipt.Value.Usage.Work > r.Usage.Work && g.storage.StoreManifest(ctx, a.job.signed, saved) == nil {
		a.end.Receipt, a.end.Manifest = &saved.Receipt, saved.Manifest
	}
}

// savedWork returns the receipt that the provider signed with the task's snapshot. It reports false unless this attempt
// has saved that snapshot, and the ledger would pay the receipt.
func (g *Gateway) savedWork(a *attempt) (_ wire.SavedWork, ok bool) {
	saved, ok := g.storage.SavedWork(a.Lease)
	a.job.mu.Lock()
	isKept := a.snapshotLocked() != nil
	a.job.mu.Unlock()
	return saved, ok && isKept
}

// cut ends a failed lease without a receipt, so that the task can be leased again. It pays nothing, apart from
// vouchers that the ledger took before the mesh was upgraded.
func (g *Gateway) cut(ctx context.Context, a *attempt) error {
	ref := a.Lease.Ref()
	return g.env.Ledger.Write(ctx, record.Entry{
		Kind: record.TypeCut, Stream: a.job.ref, Idem: follower.Idem("cut", ref),
		Cut: &record.Cut{Lease: ref, Preempted: g.endsAsPreempted(a)},
	})
}
