// Package collector gets a provider its pay when a gateway does not. It ends a run whose lease is not in the ledger,
// finds top-ups, and settles the receipt of a cancelled job without the gateway.
//
// A Collector is safe for concurrent use, and takes no lock of its own.
//
// # Terms
//
//   - A lease's reserve is the credits that are set aside for it, and a top-up adds to them.
//   - A voucher is the gateway's signed payment for the work so far.
//   - To cut a lease is to end it in the ledger without a receipt.
//   - To redeem is for the provider to write the settlement itself.
package collector

import (
	"context"
	"slices"
	"sync"
	"time"

	"idlemesh/ledger/account"
	"idlemesh/ledger/record"
	"idlemesh/mesh/delay"
	"idlemesh/mesh/provider/internal/env"
	"idlemesh/mesh/provider/internal/lease"
	"idlemesh/mesh/wire"
)

const (
	// leaseCheckDelay is how long a task runs before the provider checks that the task's lease is in the ledger. The
	// delay saves a query for most tasks, which finish sooner, and puts very little unpaid work at risk.
	leaseCheckDelay = time.Second
	// leaseTimeout is how long a task may keep running while the keepers report that its lease is not in the ledger.
	leaseTimeout = 30 * time.Second
	// paymentEvery is how often the payment of a lease is looked at.
	paymentEvery = 2 * time.Second
)

// A Collector watches the ledger for a provider's leases. Its state is the payment of each lease.
type Collector struct {
	env *env.Env
}

// New returns a collector.
func New(e *env.Env) *Collector { return &Collector{e} }

// RunChecked runs the callback. In the background it verifies that the lease is in the ledger, and then monitors the
// lease's payment.
func (c *Collector) RunChecked(
	ctx context.Context, l *lease.Lease, do func(context.Context, *lease.Lease) (wire.LeaseEvent, error),
) (wire.LeaseEvent, error) {
	// The checks outlast a cancellation, because a cancelled run is still owed its payment while it uploads outputs.
	look, end := context.WithCancel(context.WithoutCancel(ctx))
	var wg sync.WaitGroup
	defer wg.Wait()
	defer end()
	wg.Go(func() {
		for signed := l.Current(); c.awaitLease(look, l, signed) && c.watchPayment(look, l, signed.Ref()); {
			signed = l.Current()
		}
	})
	return do(ctx, l)
}

// awaitLease returns true once the lease is in the ledger. It cancels the run if the keepers keep reporting the lease
// as missing. If no keeper is reachable, it retries the query.
func (c *Collector) awaitLease(ctx context.Context, l *lease.Lease, signed record.Signed[record.Lease]) bool {
	if !c.env.CanProve() {
		return false
	}
	var since time.Time // when the keepers first reported the lease as missing
	pauses := delay.Backoff(leaseCheckDelay, leaseTimeout/4)
	for delay.Sleep(ctx, pauses.NextBackOff()) {
		err := c.env.Ledger.VerifyLogged(ctx, signed)
		switch {
		case err == nil || ctx.Err() != nil:
			return err == nil
		case !wire.Is(err, wire.NotFound) && !wire.Is(err, wire.Unverified):
			c.env.Log.Debug("cannot look up lease", "err", err)
		case !since.IsZero() && time.Since(since) >= leaseTimeout, c.env.Ledger.IsFenced(ctx, signed):
			c.env.Log.Warn("abandoning run", "job", l.Signed.Value.Job.JobID(), "why", lease.ErrNotLogged, "err", err)
			l.Cancel(lease.ErrNotLogged)
			return false
		case since.IsZero():
			since = time.Now()
		}
	}
	return false
}

// dropIfCut cancels a run and frees its slot if the ledger shows that its lease has ended without a renewal.
func (c *Collector) dropIfCut(ctx context.Context, l *lease.Lease, ref record.Ref) error {
	const lastEntries = 8 // A few entries about its check may follow the end of a lease.
	entries, err := c.env.Ledger.Entries(ctx, wire.QueryRequest{Lease: ref, Reverse: true, Limit: lastEntries})
	for _, e := range entries {
		cut, settle := e.Value.Cut, e.Value.Settle
		switch {
		case cut != nil && cut.Lease == ref:
			l.Cancel(lease.ErrCut)
		case settle == nil || settle.Receipt.Value.Lease != ref:
		case settle.Receipt.Value.End == record.Saved:
			return c.findRenewal(ctx, l, ref)
		default:
			l.Cancel(lease.ErrCut)
		}
	}
	return err
}

// findRenewal handles a run whose lease has ended at a snapshot. It moves the run to the renewal that follows in the
// ledger, or cancels the run if there is none. A gateway writes both entries together, but may fail before it tells the
// provider.
func (c *Collector) findRenewal(ctx context.Context, l *lease.Lease, saved record.Ref) error {
	q := wire.QueryRequest{Job: l.Job.Ref(), Kind: record.TypeLease, Reverse: true, Limit: 1}
	entries, err := c.env.Ledger.Entries(ctx, q)
	if err != nil {
		return err
	}
	for _, e := range entries {
		if e.Value.Lease != nil {
			_ = l.Renew(*e.Value.Lease) // Any other lease leaves the run where it is.
		}
	}
	if l.Current().Ref() == saved {
		l.Cancel(lease.ErrCut)
	}
	return nil
}

// watchPayment monitors a run's payment until ctx is cancelled. When the lease's credits run out, it checks the
// ledger for top-ups. When the gateway disconnects or stops paying, it secures the pay against a cut by the tenant,
// and checks that the lease has not been cut. It returns true when the run has moved on from the given signed lease.
func (c *Collector) watchPayment(ctx context.Context, l *lease.Lease, signed record.Ref) (isRenewed bool) {
	tick := time.NewTicker(paymentEvery)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return false
		case <-tick.C:
		}
		if l.Current().Ref() != signed {
			return true
		}
		t, away := l.Payment(), !l.HasListeners()
		if t.Action == account.Spent || t.Short {
			c.logPaymentError(l, c.refreshReserve(ctx, l))
		}
		unattended := away || t.Action == account.Unpaid
		if (unattended || t.Stopped != 0) && c.mayRedeem(t) && c.redeemIfCancelled(ctx, l) && !l.AwaitsRenewal() {
			return false
		}
		if unattended {
			c.logPaymentError(l, c.dropIfCut(ctx, l, signed))
		}
	}
}

func (c *Collector) logPaymentError(l *lease.Lease, err error) {
	if err != nil {
		c.env.Log.Debug("cannot update a run's payment", "job", l.Signed.Value.Job.JobID(), "err", err)
	}
}

// refreshReserve recomputes a lease's reserve from the top-ups that are proven to be in the ledger.
func (c *Collector) refreshReserve(ctx context.Context, l *lease.Lease) error {
	signed := l.Current()
	ref := signed.Ref()
	entries, err := c.env.Ledger.Entries(ctx, wire.QueryRequest{Lease: ref, Kind: record.TypeTopUp})
	if err != nil {
		return err
	}
	sum := signed.Value.Reserve
	for _, e := range entries {
		if up := e.Value.TopUp; up != nil && up.Lease == ref {
			sum += up.Amount // cannot overflow: the ledger rejects top-ups beyond the escrow
		}
	}
	l.RaiseReserve(ref, sum)
	return nil
}

// redeemIfCancelled stops a run whose job is cancelled in the ledger, and settles its receipt with the last voucher. It
// reports whether the ledger has accepted or refused that settlement.
func (c *Collector) redeemIfCancelled(ctx context.Context, l *lease.Lease) (done bool) {
	job := l.Job.Ref()
	if !c.isCancelled(ctx, l, 0) {
		return false
	}
	l.Cancel(lease.ErrStopped)
	t := l.Payment()
	receipt, voucher := t.Receipt, t.Voucher
	if !c.hasGatewayHadItsTime(ctx, l) || receipt == nil || voucher.Value.Amount == 0 || c.env.Post == nil {
		return false
	}
	signed, err := record.Sign(c.env.Key, *receipt)
	if err == nil {
		err = c.env.Post(ctx, record.Entry{Kind: record.TypeSettle, Stream: job, Idem: voucher.Ref(),
			Settle: &record.Settle{Receipt: signed, Voucher: voucher, Drawn: l.Job.Value.Check != record.Unchecked}})
	}
	c.logPaymentError(l, err)
	return ctx.Err() == nil && !wire.Is(err, wire.Unavailable) && !wire.Is(err, wire.Internal)
}

// isCancelled reports whether the ledger has a cancellation of a lease's job from before a time. Zero means any time.
func (c *Collector) isCancelled(ctx context.Context, l *lease.Lease, until record.Millis) bool {
	job := l.Job.Ref()
	entries, err := c.env.Ledger.Entries(ctx, wire.QueryRequest{Job: job, Kind: record.TypeCancel, Until: until, Limit: 1})
	c.logPaymentError(l, err)
	return slices.ContainsFunc(entries, func(e record.Signed[record.Entry]) bool {
		return e.Value.Cancel != nil && e.Value.Cancel.Value.Job == job
	})
}

// hasGatewayHadItsTime reports whether the provider may redeem after a cancellation that it has found in the ledger. It
// first gives the gateway RedeemAfter to reconnect, because the gateway would pay for the whole receipt, whereas the
// last voucher may cover far less.
func (c *Collector) hasGatewayHadItsTime(ctx context.Context, l *lease.Lease) bool {
	now := c.env.Now()
	seen := l.NoteCancellation(now) // This bounds the wait if the ledger's clock is ahead.
	return l.Payment().Stopped != 0 || now > seen+lease.RedeemAfter || c.isCancelled(ctx, l, now-lease.RedeemAfter)
}

// mayRedeem reports whether a gateway that has stopped the run has had its time to settle it.
func (c *Collector) mayRedeem(t lease.Payment) bool {
	return t.Stopped == 0 || c.env.Now() > t.Stopped+lease.RedeemAfter
}

// AwaitSettlement watches for a cancellation until the ledger has ended a lease whose run is over. A receipt that was
// sent may not have arrived.
func (c *Collector) AwaitSettlement(ctx context.Context, l *lease.Lease) {
	t := l.Payment()
	for t.Voucher.Value.Amount > 0 && l.Expiry() > c.env.Now() && delay.Sleep(ctx, paymentEvery) {
		entries, err := c.env.Ledger.Entries(ctx, wire.QueryRequest{Lease: l.Current().Ref()})
		ended := slices.ContainsFunc(entries, func(e record.Signed[record.Entry]) bool {
			return e.Value.Settle != nil || e.Value.Cut != nil
		})
		if ended || err == nil && c.mayRedeem(t) && c.redeemIfCancelled(ctx, l) {
			return
		}
	}
}
