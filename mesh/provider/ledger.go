package provider

import (
	"context"
	"errors"
	"sync"
	"time"

	"idlemesh/mesh/wire"
)

const (
	// leaseCheckDelay is how long a task runs before the provider checks that the task's lease is in the ledger. The
	// delay saves a query for most tasks, which finish sooner, and puts very little unpaid work at risk.
	leaseCheckDelay = time.Second
	// leaseTimeout is how long a task may keep running while the keepers report that its lease is not in the ledger.
	leaseTimeout = 30 * time.Second
)

// errLeaseNotLogged ends a run whose lease is missing from the ledger.
var errLeaseNotLogged = errors.New("the task's lease is not in the ledger, so the task would not be paid")

// runChecked runs the callback. In the background it verifies that the lease is in the ledger, and then monitors the
// lease's payment.
func (c *collector) runChecked(
	ctx context.Context, l *lease, do func(context.Context, *lease) (wire.LeaseEvent, error),
) (wire.LeaseEvent, error) {
	// The checks outlast a cancellation, because a cancelled run is still owed its payment while it uploads outputs.
	look, end := context.WithCancel(context.WithoutCancel(ctx))
	var wg sync.WaitGroup
	defer wg.Wait()
	defer end()
	wg.Go(func() {
		if c.awaitLease(look, l) {
			c.watchPayment(look, l)
		}
	})
	return do(ctx, l)
}

// awaitLease returns true once the lease is in the ledger. It cancels the run if the keepers keep reporting the lease
// as missing. If no keeper is reachable, it retries the query.
func (c *collector) awaitLease(ctx context.Context, l *lease) bool {
	if len(c.cfg.File.Raw()) == 0 {
		return false
	}
	var since time.Time // when the keepers first reported the lease as missing
	for wait := leaseCheckDelay; ; wait = min(2*wait, leaseTimeout/4) {
		select {
		case <-ctx.Done():
			return false
		case <-time.After(wait):
		}
		err := c.ledger.VerifyLogged(ctx, l.signed)
		switch {
		case err == nil || ctx.Err() != nil:
			return err == nil
		case !wire.Is(err, wire.NotFound) && !wire.Is(err, wire.Unverified):
			c.cfg.Log.Debug("cannot look up lease", "err", err)
		case !since.IsZero() && time.Since(since) >= leaseTimeout, c.ledger.IsFenced(ctx, l.signed):
			c.cfg.Log.Warn("abandoning run", "job", l.signed.Value.Job.JobID(), "why", errLeaseNotLogged, "err", err)
			l.cancel(errLeaseNotLogged)
			return false
		case since.IsZero():
			since = time.Now()
		}
	}
}

// errLeaseCut ends a run whose lease the gateway gave up, for example while this machine was asleep.
var errLeaseCut = errors.New("the task's lease has ended in the ledger, so further work would not be paid")

// dropIfCut cancels a run and frees its slot if the ledger shows that its lease has ended.
func (c *collector) dropIfCut(ctx context.Context, l *lease) error {
	const lastEntries = 8 // A few entries about its check may follow the end of a lease.
	lease := l.signed.Ref()
	entries, err := c.ledger.Entries(ctx, wire.QueryRequest{Lease: lease, Reverse: true, Limit: lastEntries})
	for _, e := range entries {
		cut, settle := e.Value.Cut, e.Value.Settle
		if cut != nil && cut.Lease == lease || settle != nil && settle.Receipt.Value.Lease == lease {
			l.cancel(errLeaseCut)
		}
	}
	return err
}
