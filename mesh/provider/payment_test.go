package provider

import (
	"context"
	"testing"
	"time"

	"idlemesh/ledger/account"
	"idlemesh/ledger/record"
	"idlemesh/mesh/identity"
	"idlemesh/mesh/wire"
)

// A counter is a provider's lease that nobody works on, at a clock of its own.
type counter struct {
	*testing.T
	p      *Provider
	l      *lease
	payer  identity.Key
	second int
	ended  error
}

func newCounter(t *testing.T) *counter {
	c := &counter{T: t, p: start(t, 1), payer: newKey(t)}
	begin := time.Now()
	c.p.cfg.Now = func() time.Time { return begin.Add(time.Duration(c.second) * time.Second) }
	c.p.cfg.Mesh.Params = record.DefaultParams()
	signed, err := record.Sign(c.payer, record.Lease{Rate: 3600 * record.Credit, Reserve: 1000 * record.Credit}) // a credit a second
	if err != nil {
		t.Fatal(err)
	}
	c.l = &lease{signed: signed, payment: newPayment(signed), cancel: func(err error) { c.ended = err },
		feed: feed{subscribers: map[chan *wire.LeaseEvent]bool{nil: true}}}
	c.p.leases.all[signed.Ref()] = c.l
	return c
}

// run lets the guest work for so long, as far as it may, and returns how long it did.
func (c *counter) run(seconds int) (worked int) {
	for range seconds {
		c.second++
		if c.l.payment.stand == account.Go {
			c.l.payment.work += 1e9
			worked++
		}
		c.p.meter(c.l, c.l.payment.work)
	}
	return worked
}

func (c *counter) pay(by identity.Key, v record.Voucher) error {
	c.Helper()
	v.Lease = c.l.signed.Ref()
	s, err := record.Sign(by, v)
	if err != nil {
		c.Fatal(err)
	}
	_, err = c.p.take(context.Background(), wire.Caller{}, wire.PayRequest{Vouchers: []record.Raw{s.Raw()}})
	return err
}

// TestOwedRunStandsStill: a guest stands still once its payer owes an interval's work, goes on when
// it pays, and is ended when it does not.
func TestOwedRunStandsStill(t *testing.T) {
	c := newCounter(t)
	if n := c.run(30); n != interval/1000+2 {
		t.Errorf("it worked for %d s unpaid", n)
	}
	for name, v := range map[string]record.Voucher{
		"a promise of less than the work": {N: 1, Work: 7e9, Amount: record.Credit},
		"no number":                       {Work: 7e9, Amount: 7 * record.Credit},
		"more than is reserved":           {N: 1, Work: 7e9, Amount: 1001 * record.Credit},
	} {
		if err := c.pay(c.payer, v); !wire.Is(err, wire.Invalid) {
			t.Errorf("%s: %v", name, err)
		}
	}
	good := record.Voucher{N: 1, Work: 7e9, Amount: 7 * record.Credit}
	if err := c.pay(newKey(t), good); !wire.Is(err, wire.Invalid) {
		t.Errorf("a stranger's: %v", err)
	}
	if n := c.run(30); n != 0 {
		t.Errorf("it worked for %d s more", n)
	}
	if err := c.pay(c.payer, good); err != nil {
		t.Fatal(err)
	}
	if err := c.pay(c.payer, good); !wire.Is(err, wire.Invalid) {
		t.Errorf("replayed: %v", err)
	}
	if n := c.run(30); n == 0 || n > interval/1000+2 {
		t.Errorf("paid once, it worked for %d s", n)
	}
	if c.ended != nil {
		t.Errorf("ended: %v", c.ended)
	}
	if c.run(maxStall/1000 + 1); c.ended != errOwed {
		t.Errorf("ended: %v", c.ended)
	}
}

// TestPayerAway: a run goes on unpaid while its gateway is gone, for as long as credit goes.
func TestPayerAway(t *testing.T) {
	c := newCounter(t)
	clear(c.l.feed.subscribers)
	if n := c.run(2 * onCredit / 1000); n < onCredit/1000 || n > (onCredit+interval)/1000+2 {
		t.Errorf("it worked for %d s", n)
	}
}

// TestTopUpIsProven: a payer's word alone, that more is reserved, pays nothing.
func TestTopUpIsProven(t *testing.T) {
	c := newCounter(t)
	c.l.payment.reserve = 3 * record.Credit
	if n := c.run(10); n != 3 || c.l.payment.stand != account.Spent {
		t.Errorf("it worked for %d s, and stands %d", n, c.l.payment.stand)
	}
	if err := c.pay(c.payer, record.Voucher{N: 1, Work: 3e9, Amount: 4 * record.Credit}); !wire.Is(err, wire.Invalid) || !c.l.payment.short {
		t.Errorf("more than is reserved: %v", err)
	}
	if n := c.run(maxStall / 1000); n != 0 || c.ended != errSpent {
		t.Errorf("it worked for %d s, and ended: %v", n, c.ended)
	}
}
