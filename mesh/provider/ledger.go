package provider

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/ledger/tree"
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
func (p *Provider) runChecked(
	ctx context.Context, l *lease, do func(context.Context, *lease) (wire.LeaseEvent, error),
) (wire.LeaseEvent, error) {
	// The checks outlast a cancellation, because a cancelled run is still owed its payment while it uploads outputs.
	look, end := context.WithCancel(context.WithoutCancel(ctx))
	var wg sync.WaitGroup
	defer wg.Wait()
	defer end()
	wg.Go(func() {
		if p.awaitLease(look, l) {
			p.watchPayment(look, l)
		}
	})
	return do(ctx, l)
}

// awaitLease returns true once the lease is in the ledger. It cancels the run if the keepers keep reporting the lease
// as missing. If no keeper is reachable, it retries the query.
func (p *Provider) awaitLease(ctx context.Context, l *lease) bool {
	if len(p.cfg.File.Raw()) == 0 {
		return false
	}
	var since time.Time // when the keepers first reported the lease as missing
	for wait := leaseCheckDelay; ; wait = min(2*wait, leaseTimeout/4) {
		select {
		case <-ctx.Done():
			return false
		case <-time.After(wait):
		}
		err := p.verifyLogged(ctx, l.signed)
		switch {
		case err == nil || ctx.Err() != nil:
			return err == nil
		case !wire.Is(err, wire.NotFound) && !wire.Is(err, wire.Unverified):
			p.cfg.Log.Debug("cannot look up lease", "err", err)
		case !since.IsZero() && time.Since(since) >= leaseTimeout, p.fenced(ctx, l.signed):
			p.cfg.Log.Warn("abandoning run", "job", l.signed.Value.Job.JobID(), "why", errLeaseNotLogged, "err", err)
			l.cancel(errLeaseNotLogged)
			return false
		case since.IsZero():
			since = time.Now()
		}
	}
}

// verifyLogged verifies, with an inclusion proof, that a lease is in the ledger.
func (p *Provider) verifyLogged(ctx context.Context, lease record.Signed[record.Lease]) error {
	return p.tryKeepers(ctx, func(ctx context.Context, keeper record.NodeID) error {
		found := false
		err := p.queryProven(ctx, keeper, wire.QueryRequest{Lease: lease.Ref(), Kind: record.TypeLease, Limit: 1},
			func(e record.Signed[record.Entry]) {
				found = found || e.Value.Lease != nil && e.Value.Lease.Ref() == lease.Ref()
			})
		if err == nil && !found {
			err = wire.Refuse(wire.NotFound, "no such lease")
		}
		return err
	})
}

// tryKeepers runs the callback against one keeper after another, until one gives an answer that verifies.
func (p *Provider) tryKeepers(ctx context.Context, do func(context.Context, record.NodeID) error) error {
	ctx, cancel := context.WithTimeout(ctx, advertEvery)
	defer cancel()
	var unverified error
	err := p.keepers.Try(ctx, func(ctx context.Context, keeper record.NodeID) error {
		err := do(ctx, keeper)
		if wire.Is(err, wire.Unverified) {
			unverified, err = err, wire.Refuse(wire.Unavailable, err.Error())
		}
		return err
	})
	if err != nil && unverified != nil {
		return unverified
	}
	return err
}

// queryProven queries a keeper, verifies each entry's inclusion proof, and then passes the entry to the callback.
func (p *Provider) queryProven(
	ctx context.Context, keeper record.NodeID, q wire.QueryRequest, each func(record.Signed[record.Entry]),
) error {
	next := uint64(0) // indexes must increase, so that a keeper cannot repeat an entry
	for row, err := range wire.Stream(ctx, p.cfg.Open, keeper, wire.Query, q) {
		if err != nil {
			return err
		}
		rep, err := wire.Call(ctx, p.cfg.Open, keeper, wire.Prove, wire.ProveRequest{Index: row.Index})
		if err != nil {
			return err
		}
		var proof tree.Proof
		var proven tree.Proven
		if err = proof.UnmarshalText([]byte(rep.Proof)); err == nil {
			file := p.cfg.File
			file.Value = wire.Current(p.cfg.Open, file.Value)
			proven, err = tree.Check(proof, file)
		}
		if err == nil && proven.Index < next {
			err = errors.New("duplicate entry")
		}
		if err != nil {
			return wire.Refuse(wire.Unverified, fmt.Sprintf("entry %d: %v", row.Index, err))
		}
		next = proven.Index + 1
		each(proven.Entry)
	}
	return nil
}

// errLeaseCut ends a run whose lease the gateway gave up, for example while this machine was asleep.
var errLeaseCut = errors.New("the task's lease has ended in the ledger, so further work would not be paid")

// dropIfCut cancels a run and frees its slot if the ledger shows that its lease was cut.
func (p *Provider) dropIfCut(ctx context.Context, l *lease) error {
	lease := l.signed.Ref()
	return p.tryKeepers(ctx, func(ctx context.Context, keeper record.NodeID) error {
		return p.queryProven(ctx, keeper, wire.QueryRequest{Lease: lease, Kind: record.TypeCut, Limit: 1},
			func(e record.Signed[record.Entry]) {
				if c := e.Value.Cut; c != nil && c.Lease == lease {
					l.cancel(errLeaseCut)
				}
			})
	})
}

// fenced reports whether the job has moved to a later epoch than the lease's. Such a lease can no longer be added to
// the ledger.
func (p *Provider) fenced(ctx context.Context, lease record.Signed[record.Lease]) bool {
	a, err := p.lastAdoption(ctx, lease.Value.Job)
	// The lease is looked up again, because it may have been written just before the adoption.
	return err == nil && a.epoch > lease.Value.Epoch && wire.Is(p.verifyLogged(ctx, lease), wire.NotFound)
}
