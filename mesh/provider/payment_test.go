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

// A paymentFixture is a lease with a simulated guest and a manual clock.
type paymentFixture struct {
	*testing.T
	p      *Provider
	l      *lease
	payer  identity.Key
	second int
	ended  error
}

func newPaymentFixture(t *testing.T) *paymentFixture {
	c := &paymentFixture{T: t, p: newTestProvider(t, 1), payer: newKey(t)}
	begin := time.Now()
	c.p.cfg.Now = func() time.Time { return begin.Add(time.Duration(c.second) * time.Second) }
	c.p.cfg.Mesh.Params = record.DefaultParams()
	// The lease's rate is one credit per second.
	signed, err := record.Sign(c.payer, record.Lease{Rate: 3600 * record.Credit, Reserve: 1000 * record.Credit})
	if err != nil {
		t.Fatal(err)
	}
	c.l = &lease{signed: signed, payment: newPayment(signed), cancel: func(err error) { c.ended = err },
		feed: feed{subscribers: map[chan *wire.LeaseEvent]bool{nil: true}}}
	c.p.leases.all[signed.Ref()] = c.l
	return c
}

// run advances the clock by the given number of seconds, and returns the number of seconds during which the guest was
// allowed to work.
func (c *paymentFixture) run(seconds int) (worked int) {
	for range seconds {
		c.second++
		if c.l.payment.action == account.Continue {
			c.l.payment.work += 1e9
			worked++
		}
		c.p.payments.meter(c.l, c.l.payment.work)
	}
	return worked
}

func (c *paymentFixture) pay(by identity.Key, v record.Voucher) error {
	c.Helper()
	v.Lease = c.l.signed.Ref()
	s, err := record.Sign(by, v)
	if err != nil {
		c.Fatal(err)
	}
	q := wire.PayRequest{Vouchers: []record.Raw{s.Raw()}}
	_, err = c.p.payments.handleVouchers(context.Background(), wire.Caller{}, q)
	return err
}

// A guest pauses once its payment is overdue, resumes when it is paid, and is ended if it stays unpaid.
func TestUnpaidRunPauses(t *testing.T) {
	c := newPaymentFixture(t)
	if n := c.run(30); n != paymentDeadline/1000+2 {
		t.Errorf("it worked for %d s unpaid", n)
	}
	for name, v := range map[string]record.Voucher{
		"amount below the work's price": {N: 1, Work: 7e9, Amount: record.Credit},
		"no sequence number":            {Work: 7e9, Amount: 7 * record.Credit},
		"more than is reserved":         {N: 1, Work: 7e9, Amount: 1001 * record.Credit},
	} {
		if err := c.pay(c.payer, v); !wire.Is(err, wire.Invalid) {
			t.Errorf("%s: %v", name, err)
		}
	}
	good := record.Voucher{N: 1, Work: 7e9, Amount: 7 * record.Credit}
	if err := c.pay(newKey(t), good); !wire.Is(err, wire.Invalid) {
		t.Errorf("voucher from an unrelated key: %v", err)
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
	if n := c.run(30); n == 0 || n > paymentDeadline/1000+2 {
		t.Errorf("paid once, it worked for %d s", n)
	}
	if c.ended != nil {
		t.Errorf("ended: %v", c.ended)
	}
	c.run(maxStall/1000 + 1)
	if c.ended != errUnpaidWork {
		t.Errorf("ended: %v", c.ended)
	}
}

// While its gateway is disconnected, a run continues unpaid for up to maxCreditTime.
func TestRunContinuesWhileGatewayIsAway(t *testing.T) {
	c := newPaymentFixture(t)
	clear(c.l.feed.subscribers)
	if n := c.run(2 * maxCreditTime / 1000); n < maxCreditTime/1000 || n > (maxCreditTime+paymentDeadline)/1000+2 {
		t.Errorf("it worked for %d s", n)
	}
}

// A voucher above the reserve is rejected unless the ledger proves a top-up.
func TestTopUpMustBeProven(t *testing.T) {
	c := newPaymentFixture(t)
	c.l.payment.reserve = 3 * record.Credit
	if n := c.run(10); n != 3 || c.l.payment.action != account.Spent {
		t.Errorf("worked for %d s with action %d, want 3 s and Spent", n, c.l.payment.action)
	}
	if err := c.pay(c.payer, record.Voucher{N: 1, Work: 3e9, Amount: 4 * record.Credit}); !wire.Is(err,
		wire.Invalid) || !c.l.payment.short {
		t.Errorf("more than is reserved: %v", err)
	}
	if n := c.run(maxStall / 1000); n != 0 || c.ended != errSpent {
		t.Errorf("it worked for %d s, and ended: %v", n, c.ended)
	}
}
