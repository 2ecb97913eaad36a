package provider

import (
	"context"
	"errors"
	"fmt"
	"time"

	"idlemesh/ledger/account"
	"idlemesh/ledger/record"
	"idlemesh/mesh/wire"
	"idlemesh/sandbox"
)

// A payment is how a run is paid as it goes on. Its lease's mu guards it.
type payment struct {
	claims  account.Tab
	voucher record.Signed[record.Voucher] // the last one accepted
	posted  uint32                        // number of the highest that this node has posted
	reserve record.Amount                 // the lease's, and what it was topped up by
	short   bool                          // the payer promises more than is known to be reserved
	work    record.Work                   // done so far
	stand   account.Stand
	since   record.Millis // it stands so
}

const (
	interval     = 5_000       // milliseconds within which a gateway pays that listens
	onCredit     = 15 * 60_000 // that a run goes on unpaid whose gateway is away
	maxStall     = 10 * 60_000 // that a run stands still before it is ended
	paymentEvery = 2 * time.Second
	maxVouched   = 4096 // vouchers that come together
)

var (
	// errOwed is why a run ends for which its gateway has stopped paying.
	errOwed = errors.New("its work was not paid")
	// errSpent is why a run ends that has stood still for want of funds. It is a limit like
	// others: what was done is paid, and what was written is handed over.
	errSpent = errors.New("the credits reserved for the task were used up, and the job was not topped up")
)

func newPayment(l record.Signed[record.Lease]) payment {
	return payment{reserve: l.Value.Reserve, claims: account.Tab{Paid: record.Voucher{Lease: l.Ref(), Epoch: l.Value.Epoch}}}
}

// paceLocked is how the lease is paid now.
func (l *lease) paceLocked() account.Pace {
	p := account.Pace{Rate: l.signed.Value.Rate, Reserve: l.payment.reserve, Interval: interval}
	if len(l.feed.subscribers) == 0 {
		p.Credit = onCredit
	}
	return p
}

// Used implements sandbox.UsageListener.
func (r *run) Used(u sandbox.Usage) bool { return r.p.meter(r.l, r.p.worth(u)) }

// worth is what a run's usage comes to as work.
func (p *Provider) worth(u sandbox.Usage) record.Work {
	return record.Work(u.Work) + p.cfg.Mesh.Params.GuestWork(u.Fuel)
}

// meter notes what a run has done, and reports whether it goes on.
func (p *Provider) meter(l *lease, work record.Work) bool {
	now := p.now()
	l.mu.Lock()
	defer l.mu.Unlock()
	t := &l.payment
	t.work = work
	t.claims.Claim(now, work)
	if is := t.claims.Stand(l.paceLocked(), now, work); is != t.stand {
		t.stand, t.since = is, now
	}
	if t.stand != account.Go && now-t.since > maxStall {
		why := errOwed
		if t.stand == account.Spent {
			why = errSpent
		}
		l.cancel(why)
	}
	return t.stand == account.Go
}

// take accepts vouchers for leases that run.
func (p *Provider) take(_ context.Context, _ wire.Caller, q wire.PayRequest) (wire.Ack, error) {
	if len(q.Vouchers) > maxVouched {
		return wire.Ack{}, wire.Refuse(wire.Invalid, fmt.Sprintf("pay: %d vouchers: at most %d", len(q.Vouchers), maxVouched))
	}
	var refused error
	vouchers, errs := record.OpenVouchers(q.Vouchers)
	for i, v := range vouchers {
		err := errs[i]
		if err == nil {
			err = p.accept(v)
		}
		if err != nil && refused == nil {
			refused = wire.Refuse(wire.Invalid, "pay: "+err.Error())
		}
	}
	return wire.Ack{}, refused
}

func (p *Provider) accept(v record.Signed[record.Voucher]) error {
	p.mu.Lock()
	l := p.leases.all[v.Value.Lease]
	p.mu.Unlock()
	if l == nil {
		return errors.New("a voucher of no lease here")
	}
	if by := v.By(); by != l.signed.By() && by != l.job.By() {
		return errors.New("a voucher that neither the tenant nor its delegate has signed")
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	t := &l.payment
	t.short = t.short || v.Value.Amount > t.reserve
	if !t.claims.Take(l.paceLocked(), v.Value) {
		return fmt.Errorf("voucher %d of %v for %v ms of work does not follow number %d of %v for %v ms",
			v.Value.N, v.Value.Amount, v.Value.Work, t.claims.Paid.N, t.claims.Paid.Amount, t.claims.Paid.Work)
	}
	t.voucher = v
	return nil
}

// watchPayment sees to what the log has of a run's money until ctx ends: it looks for a top-up
// where one is wanted, and posts the highest voucher where the gateway may not any more.
func (p *Provider) watchPayment(ctx context.Context, l *lease) {
	tick := time.NewTicker(paymentEvery)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		l.mu.Lock()
		t, away := l.payment, len(l.feed.subscribers) == 0
		l.mu.Unlock()
		if t.stand == account.Spent || t.short {
			p.noted(l, p.raise(ctx, l))
		}
		if (away || t.stand == account.Unpaid) && t.claims.Paid.N > t.posted {
			p.noted(l, p.post(ctx, l, t.voucher))
		}
	}
}

func (p *Provider) noted(l *lease, err error) {
	if err != nil {
		p.cfg.Log.Debug("a run's money", "job", l.signed.Value.Job.JobID(), "err", err)
	}
}

// post writes a voucher to the log, where it is paid whatever becomes of the lease. A
// refusal is final: the lease has ended, or a higher one stands.
func (p *Provider) post(ctx context.Context, l *lease, v record.Signed[record.Voucher]) error {
	if p.cfg.Post == nil {
		return nil
	}
	err := p.cfg.Post(ctx, record.Entry{Kind: record.TypeVoucher, Idem: v.Ref(), Voucher: &v})
	if ctx.Err() == nil && !wire.Is(err, wire.Unavailable) && !wire.Is(err, wire.Internal) {
		l.mu.Lock()
		l.payment.posted = v.Value.N
		l.mu.Unlock()
	}
	return err
}

// raise adds to a lease's reserve what the log proves that it was topped up by.
func (p *Provider) raise(ctx context.Context, l *lease) error {
	lease := l.signed.Ref()
	return p.ask(ctx, func(ctx context.Context, keeper record.NodeID) error {
		sum := l.signed.Value.Reserve
		err := p.proven(ctx, keeper, wire.QueryRequest{Lease: lease, Kind: record.TypeTopUp}, func(e record.Signed[record.Entry]) {
			if up := e.Value.TopUp; up != nil && up.Lease == lease {
				sum += up.Amount // the ledger has refused what does not fit
			}
		})
		if err != nil {
			return err
		}
		l.mu.Lock()
		defer l.mu.Unlock()
		l.payment.short = l.payment.short && sum <= l.payment.reserve
		l.payment.reserve = max(l.payment.reserve, sum)
		return nil
	})
}
