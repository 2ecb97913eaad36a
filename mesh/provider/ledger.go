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
	// leaseCheckDelay is how long a run goes on before its lease is looked for: most are over
	// by then, and lose nothing worth a question.
	leaseCheckDelay = time.Second
	// leaseTimeout is how long a run goes on whose lease the log has not.
	leaseTimeout = 30 * time.Second
)

// errUnpaid is why a run ends whose lease the log does not have.
var errUnpaid = errors.New("its lease is not in the ledger: nobody would pay for it")

// runChecked does what do says while it looks for the lease in the log, and then after its money.
func (p *Provider) runChecked(ctx context.Context, l *lease, do func(context.Context, *lease) (wire.LeaseEvent, error)) (wire.LeaseEvent, error) {
	look, end := context.WithCancel(ctx)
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

// awaitLease returns true once the log has the lease, and ends a run for which nobody would
// pay. A keeper that does not answer proves nothing: it is asked again.
func (p *Provider) awaitLease(ctx context.Context, l *lease) bool {
	if len(p.cfg.File.Raw()) == 0 {
		return false
	}
	var since time.Time // keepers deny the lease
	for wait := leaseCheckDelay; ; wait = min(2*wait, leaseTimeout/4) {
		select {
		case <-ctx.Done():
			return false
		case <-time.After(wait):
		}
		err := p.stands(ctx, l.signed)
		switch {
		case err == nil || ctx.Err() != nil:
			return err == nil
		case !wire.Is(err, wire.NotFound) && !wire.Is(err, wire.Unverified):
			p.cfg.Log.Debug("look for a lease", "err", err)
		case since.IsZero():
			since = time.Now()
		case time.Since(since) >= leaseTimeout:
			p.cfg.Log.Warn("a run is given up", "job", l.signed.Value.Job.JobID(), "why", errUnpaid, "err", err)
			l.cancel(errUnpaid)
			return false
		}
	}
}

// stands proves that the log has a lease.
func (p *Provider) stands(ctx context.Context, lease record.Signed[record.Lease]) error {
	return p.ask(ctx, func(ctx context.Context, keeper record.NodeID) error {
		found := false
		err := p.proven(ctx, keeper, wire.QueryRequest{Lease: lease.Ref(), Kind: record.TypeLease, Limit: 1}, func(e record.Signed[record.Entry]) {
			found = found || e.Value.Lease != nil && e.Value.Lease.Ref() == lease.Ref()
		})
		if err == nil && !found {
			err = wire.Refuse(wire.NotFound, "no such lease")
		}
		return err
	})
}

// ask asks one keeper after the other until one gives a good answer.
func (p *Provider) ask(ctx context.Context, do func(context.Context, record.NodeID) error) (err error) {
	ctx, cancel := context.WithTimeout(ctx, advertEvery)
	defer cancel()
	for _, k := range p.cfg.Mesh.Keepers {
		if err = do(ctx, k.Key.ID()); err == nil {
			break
		}
	}
	return err
}

// proven calls each with the entries that a keeper finds, once it has proven that they
// stand in the log.
func (p *Provider) proven(ctx context.Context, keeper record.NodeID, q wire.QueryRequest, each func(record.Signed[record.Entry])) error {
	next := uint64(0) // each entry once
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
			proven, err = tree.Check(proof, p.cfg.File)
		}
		if err == nil && proven.Index < next {
			err = errors.New("it comes twice")
		}
		if err != nil {
			return wire.Refuse(wire.Unverified, fmt.Sprintf("entry %d: %v", row.Index, err))
		}
		next = proven.Index + 1
		each(proven.Entry)
	}
	return nil
}

// leads reports whether a gateway supervises a job: the one that its tenant named, or the
// one that the log proves to have adopted it last.
func (p *Provider) leads(ctx context.Context, id record.NodeID, job record.Signed[record.Job]) bool {
	if job.Value.Delegate == id {
		return true
	}
	var by record.NodeID
	err := p.ask(ctx, func(ctx context.Context, keeper record.NodeID) error {
		return p.proven(ctx, keeper, wire.QueryRequest{Job: job.Ref(), Kind: record.TypeAdopt}, func(e record.Signed[record.Entry]) { by = e.By() })
	})
	return err == nil && by == id
}
