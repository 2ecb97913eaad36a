package ledger_test

import (
	"errors"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"idlemesh/ledger"
	"idlemesh/ledger/account"
	"idlemesh/ledger/record"
)

// withRunningLease opens a ledger that has one running lease, with 10 µcredits reserved for that lease.
func (w *fixture) withRunningLease(t *testing.T) (*ledger.Ledger, record.Signed[record.Lease]) {
	t.Helper()
	l, job := w.open(t, vfs.NewMem()), w.job()
	lease := w.lease(job)
	apply(t, l, w.deposit(100), w.entry(w.gateway, record.Entry{Kind: record.TypeJob, Job: &job}),
		w.entry(w.gateway, record.Entry{Kind: record.TypeLease, Lease: &lease}))
	return l, lease
}

// wantRejected applies an entry and checks that it is rejected with the given error and that the log does not grow.
func wantRejected(t *testing.T, l *ledger.Ledger, raw record.Raw, rule error) {
	t.Helper()
	size := l.UnsignedHead().Size
	outs, err := l.Apply([]record.Raw{raw})
	if err != nil || !errors.Is(outs[0].Err, rule) || l.UnsignedHead().Size != size {
		t.Errorf("got %+v, %v; want rejection with %v", outs, err, rule)
	}
}

// TestReplayedVoucher checks that resubmitting a voucher cannot pay a provider twice, regardless of who submits it or
// when.
func TestReplayedVoucher(t *testing.T) {
	w := newFixture()
	l, lease := w.withRunningLease(t)
	post := func(n uint32, amount record.Amount) record.Raw {
		const work = 144e5 // This much work costs one µcredit at the lease's rate.
		v := must(record.Sign(w.gateway, record.Voucher{
			Lease: lease.Ref(), N: n, Amount: amount, Work: record.Work(amount) * work,
		}))
		return w.entry(w.provider, record.Entry{Kind: record.TypeVoucher, Idem: w.unique(), Voucher: &v})
	}
	// A rejected entry does not use up its sequence number, so the test calls this helper after each rejection to
	// decrement the provider's counter.
	number := func() { w.seq[public(w.provider).ID()]-- }
	first, second := post(1, 3), post(2, 5)
	apply(t, l, first, second)
	if outs := apply(t, l, second); !outs[0].Known {
		t.Errorf("the same entry again: %+v", outs)
	}
	for what, raw := range map[string]func() record.Raw{
		"latest voucher in a new entry": func() record.Raw { return post(2, 5) },
		"earlier voucher":               func() record.Raw { return post(1, 3) },
	} {
		t.Run(what, func(t *testing.T) { wantRejected(t, l, raw(), account.ErrDuplicate) })
		number()
	}
	apply(t, l, w.entry(w.gateway, record.Entry{Kind: record.TypeCut, Cut: &record.Cut{Lease: lease.Ref()}}))
	wantRejected(t, l, post(3, 9), account.ErrDuplicate)
	if b, err := l.Balance(account.ID{Kind: account.Provider, Owner: public(w.provider).ID()}); err != nil ||
		b.Free() != 5 {
		t.Errorf("the provider has %v, %v", b.Free(), err)
	}
}
