package ledger_test

import (
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"idlemesh/ledger"
	"idlemesh/ledger/account"
	"idlemesh/ledger/record"
)

// TestEquivocatingAuthor checks that when an author signs two conflicting records, the log accepts the first and
// rejects the second, regardless of who submits it.
func TestEquivocatingAuthor(t *testing.T) {
	give := func(w *fixture, seq uint64, idem record.Ref, amount record.Amount) record.Raw {
		return must(record.Sign(w.tenant, record.Entry{V: 1, Kind: record.TypeTransfer, Seq: seq, Idem: idem,
			Transfer: &record.Transfer{To: public(w.provider).ID(), Amount: amount}})).Raw()
	}
	t.Run("two entries with one sequence number", func(t *testing.T) {
		w := newFixture()
		l := w.open(t, vfs.NewMem())
		apply(t, l, w.deposit(100), give(w, 0, w.unique(), 60))
		wantRejected(t, l, give(w, 0, w.unique(), 70), ledger.ErrSequence)
	})
	t.Run("two bodies with one idempotency key", func(t *testing.T) {
		w := newFixture()
		l, idem := w.open(t, vfs.NewMem()), w.unique()
		apply(t, l, w.deposit(100), give(w, 0, idem, 20))
		wantRejected(t, l, give(w, 1, idem, 30), ledger.ErrConflict)
	})
	t.Run("two leases of one attempt", func(t *testing.T) {
		w := newFixture()
		l, first := w.withRunningLease(t)
		other := first.Value
		other.Rate--
		second := must(record.Sign(w.gateway, other))
		wantRejected(t, l, w.entry(w.gateway, record.Entry{Kind: record.TypeLease, Lease: &second}),
			account.ErrDuplicate)
	})
	t.Run("two vouchers of one number", func(t *testing.T) {
		w := newFixture()
		l, lease := w.withRunningLease(t)
		for i, amount := range []record.Amount{2, 7} {
			v := must(record.Sign(w.gateway, record.Voucher{
				Lease: lease.Ref(), N: 1, Amount: amount, Work: record.Work(amount) * 144e5,
			}))
			raw := w.entry(w.provider, record.Entry{Kind: record.TypeVoucher, Voucher: &v})
			if i == 0 {
				apply(t, l, raw)
			} else {
				wantRejected(t, l, raw, account.ErrDuplicate)
			}
		}
	})
}
