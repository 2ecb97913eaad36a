package lease

import (
	"context"
	"testing"
	"time"

	"idlemesh/ledger/account"
	"idlemesh/ledger/record"
	"idlemesh/mesh/identity"
	"idlemesh/mesh/provider/internal/env"
	"idlemesh/mesh/provider/internal/envtest"
	"idlemesh/mesh/wire"
)

// A paymentFixture is a lease with a simulated guest and a manual clock.
type paymentFixture struct {
	*testing.T
	server *Server
	l      *Lease
	payer  identity.Key
	second int
	ended  error
}

func newPaymentFixture(t *testing.T) *paymentFixture {
	c := &paymentFixture{T: t, payer: envtest.NewKey(t)}
	begin := time.Now()
	clock := func() time.Time { return begin.Add(time.Duration(c.second) * time.Second) }
	c.server = NewServer(envtest.New(t, func(c *env.Config) { c.Clock = clock }), NewTable(nil))
	// The lease's rate is one credit per second.
	signed, err := record.Sign(c.payer, record.Lease{Rate: 3600 * record.Credit, Reserve: 1000 * record.Credit})
	if err != nil {
		t.Fatal(err)
	}
	c.l = &Lease{Signed: signed, payment: newPayment(signed), Cancel: func(err error) { c.ended = err },
		feed: feed{subscribers: map[chan *wire.LeaseEvent]bool{nil: true}}}
	c.server.leases.Add(c.l)
	return c
}

// run advances the clock by the given number of seconds, and returns the number of seconds during which the guest was
// allowed to work.
func (c *paymentFixture) run(seconds int) (worked int) {
	for range seconds {
		c.second++
		if c.l.payment.Action == account.Continue {
			c.l.payment.Work += 1e9
			worked++
		}
		c.l.Meter(c.server.env.Now(), c.l.payment.Work, false)
	}
	return worked
}

func (c *paymentFixture) pay(by identity.Key, v record.Voucher) error {
	c.Helper()
	v.Lease = c.l.Signed.Ref()
	s, err := record.Sign(by, v)
	if err != nil {
		c.Fatal(err)
	}
	q := wire.PayRequest{Vouchers: []record.Raw{s.Raw()}}
	_, err = c.server.handleVouchers(context.Background(), wire.Caller{}, q)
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
	if err := c.pay(envtest.NewKey(t), good); !wire.Is(err, wire.Invalid) {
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
	if c.ended != ErrUnpaidWork {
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
	c.l.payment.Reserve = 3 * record.Credit
	if n := c.run(10); n != 3 || c.l.payment.Action != account.Spent {
		t.Errorf("worked for %d s with action %d, want 3 s and Spent", n, c.l.payment.Action)
	}
	if err := c.pay(c.payer, record.Voucher{N: 1, Work: 3e9, Amount: 4 * record.Credit}); !wire.Is(err,
		wire.Invalid) || !c.l.payment.Short {
		t.Errorf("more than is reserved: %v", err)
	}
	if n := c.run(maxStall / 1000); n != 0 || c.ended != ErrSpent {
		t.Errorf("it worked for %d s, and ended: %v", n, c.ended)
	}
}
