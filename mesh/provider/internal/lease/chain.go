package lease

import (
	"context"

	"idlemesh/ledger/record"
	"idlemesh/mesh/wire"
	"idlemesh/sandbox"
)

// A durable service's run goes on under a chain of signed leases. Each ends with a receipt for a snapshot, and the
// gateway then renews it. The service takes calls meanwhile, and the renewal pays for them.

// A chain tracks which signed lease currently covers a run. The Lease's mutex guards it.
type chain struct {
	current record.Signed[record.Lease]
	billed  sandbox.Usage // what the run had used when current began

	receipt *wire.LeaseEvent // ends current; nil until the run has handed over a snapshot
	used    sandbox.Usage    // what the run had used at that snapshot
	changed chan struct{}    // closed and replaced when current or receipt changes
}

func (c *chain) signal() {
	close(c.changed)
	c.changed = make(chan struct{})
}

// Current returns the signed lease that pays for the run now.
func (l *Lease) Current() record.Signed[record.Lease] {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.chain.current
}

// EndAtSnapshot sends the gateway the receipt that ends the current lease, with the bid for its renewal. The run had
// used the given resources at the snapshot.
func (l *Lease) EndAtSnapshot(end wire.LeaseEvent, used sandbox.Usage) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.chain.receipt, l.chain.used = &end, used
	l.chain.signal()
}

// AwaitsRenewal reports whether the current lease has its receipt, although the run goes on.
func (l *Lease) AwaitsRenewal() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.chain.receipt != nil
}

// AwaitRenewal blocks while the current lease has ended with a receipt and the gateway has not renewed it yet.
func (l *Lease) AwaitRenewal(ctx context.Context) error {
	for {
		l.mu.Lock()
		isOpen, changed := l.chain.receipt == nil, l.chain.changed
		l.mu.Unlock()
		if isOpen {
			return nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// Renew continues the run under the lease next, which comes from the network. It refuses next unless that is the
// renewal for which the provider has bid, with the same terms. It is idempotent.
func (l *Lease) Renew(next record.Signed[record.Lease]) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	c := &l.chain
	want := c.current.Value
	want.Attempt++
	switch v := next.Value; {
	case next.Ref() == c.current.Ref():
		return nil
	case c.receipt == nil || l.Ended():
		return wire.Refuse(wire.NotFound, "start: the run awaits no renewal")
	case !l.IsParty(next.By()):
		return wire.Refuse(wire.Denied, "start: the lease is signed by neither the tenant nor the tenant's gateway")
	case v.Bid.Ref() != c.receipt.Renewal.Ref() || v.Renews != l.Ref() || v.Job != want.Job || v.Shard != want.Shard ||
		v.Attempt != want.Attempt || v.Rate != want.Rate || v.Rent != want.Rent:
		return wire.Refuse(wire.Invalid, "start: the renewal has other terms than the run")
	}
	c.current, c.billed, c.receipt = next, c.used, nil
	c.signal()
	stopped := l.payment.Stopped
	l.payment = newPayment(next)
	l.payment.Stopped = stopped
	return nil
}

// receiptOf returns the event with which a signed lease has ended while the run goes on, or nil. It also returns a
// channel that is closed when that may have changed.
func (l *Lease) receiptOf(lease record.Ref) (_ *wire.LeaseEvent, changed <-chan struct{}, _ error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.chain.current.Ref() != lease {
		return nil, nil, wire.Refuse(wire.NotFound, "start: the lease has been renewed")
	}
	return l.chain.receipt, l.chain.changed, nil
}
