package provider

import (
	"context"
	"errors"
	"slices"
	"time"

	"idlemesh/ledger/account"
	"idlemesh/ledger/record"
	"idlemesh/mesh/delay"
	"idlemesh/mesh/wire"
	"idlemesh/sandbox"
)

// From record.LevelBilling on, only a receipt is paid. This file gets a provider its pay for a run that does not reach
// its end: with an interim receipt, or by settling a cancelled job without the gateway.

// interimUpload limits the upload that precedes an interim receipt, because the task is waiting for its next provider.
// The gateway fetches whatever is missing then.
const interimUpload = 5 * time.Second

// paysOnlyReceipts reports whether the mesh is known to be at record.LevelBilling.
func (p *Provider) paysOnlyReceipts() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.cfg.Mesh.FeatureLevel() >= record.LevelBilling || p.maxPrice > 0
}

// interruption returns why a run was cancelled, other than by its tenant, and whether it gets an interim receipt.
func (ex *executor) interruption(ctx context.Context, l *lease) (interim bool, why error) {
	_, closed := ex.host.lifetime()
	why = cancelReason(ctx)
	if ctx.Err() == nil && !closed { // The run has saved a snapshot and stopped by itself.
		why = errPreempted
	}
	l.mu.Lock()
	attended := len(l.feed.subscribers) > 0 && l.supervisor.id != ex.cfg.Key.ID()
	l.mu.Unlock()
	switch {
	case errors.Is(why, errLeaseCut) || errors.Is(why, errLeaseNotLogged):
		return false, why
	case errors.Is(why, errShuttingDown) && !attended: // See journalShutdown.
		return false, why
	}
	return ex.host.paysOnlyReceipts(), why
}

// billedUsage returns the usage for which a receipt asks to be paid. The error is why the run was interrupted, or nil.
func (r *run) billedUsage(res sandbox.Result, body record.Body, interrupted error) record.Usage {
	rent := r.l.signed.Value.Rent
	u := r.ex.usageWithRent(r.l, res.Usage)
	r.mu.Lock()
	saved := r.announced
	r.mu.Unlock()
	switch {
	// A worker that is killed in its first second leaves no trace, and a bill that cannot be checked is not paid.
	case res.Trace == nil && r.l.job.Value.Check != record.Unchecked && r.ex.host.paysOnlyReceipts():
		u.Work = 0
		return u.WithRent(rent, 0)
	// A service has delivered its responses, and a gateway that is away cannot have had the recent snapshots.
	case interrupted == nil || saved == nil || body.Service || errors.Is(interrupted, errUnpaidWork):
		return u
	}
	// The next provider is paid for the work after the snapshot.
	own := saved.Work
	if r.before != nil {
		own -= min(own, r.before.Work)
	}
	u.Work = min(u.Work, own)
	return u.WithRent(rent, min(res.Usage.Idle, saved.Idle))
}

// redeemAfter is how long a gateway that has stopped a run gets to settle it, in ms. The tenant may cut the lease after
// twice that time.
const redeemAfter = account.CancelGrace / 2

// redeemIfCancelled stops a run whose job is cancelled in the ledger, and settles its receipt with the last voucher. It
// reports whether the ledger has accepted or refused that settlement.
func (c *collector) redeemIfCancelled(ctx context.Context, l *lease) (done bool) {
	job := l.job.Ref()
	entries, err := c.ledger.Entries(ctx, wire.QueryRequest{Job: job, Kind: record.TypeCancel, Limit: 1})
	c.logPaymentError(l, err)
	cancelled := slices.ContainsFunc(entries, func(e record.Signed[record.Entry]) bool {
		return e.Value.Cancel != nil && e.Value.Cancel.Value.Job == job
	})
	if !cancelled {
		return false
	}
	l.cancel(errStopped)
	l.mu.Lock()
	receipt, voucher := l.payment.receipt, l.payment.voucher
	l.mu.Unlock()
	if receipt == nil || voucher.Value.Amount == 0 || c.cfg.Post == nil {
		return false
	}
	signed, err := record.Sign(c.cfg.Key, *receipt)
	if err == nil {
		err = c.cfg.Post(ctx, record.Entry{Kind: record.TypeSettle, Stream: job, Idem: voucher.Ref(),
			Settle: &record.Settle{Receipt: signed, Voucher: voucher, Drawn: l.job.Value.Check != record.Unchecked}})
	}
	c.logPaymentError(l, err)
	return ctx.Err() == nil && !wire.Is(err, wire.Unavailable) && !wire.Is(err, wire.Internal)
}

// mayRedeem reports whether a gateway that has stopped the run has had its time to settle it.
func (c *collector) mayRedeem(t payment) bool {
	return t.stopped == 0 || c.now() > t.stopped+redeemAfter
}

// awaitSettlement watches for a cancellation until the ledger has ended a lease whose run is over. A receipt that was
// sent may not have arrived.
func (c *collector) awaitSettlement(ctx context.Context, l *lease) {
	l.mu.Lock()
	t := l.payment
	l.mu.Unlock()
	for t.voucher.Value.Amount > 0 && l.expiry() > c.now() && delay.Sleep(ctx, paymentEvery) {
		entries, err := c.ledger.Entries(ctx, wire.QueryRequest{Lease: l.signed.Ref()})
		ended := slices.ContainsFunc(entries, func(e record.Signed[record.Entry]) bool {
			return e.Value.Settle != nil || e.Value.Cut != nil
		})
		if ended || err == nil && c.mayRedeem(t) && c.redeemIfCancelled(ctx, l) {
			return
		}
	}
}
