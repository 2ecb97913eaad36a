package plan

import (
	"fmt"
	"math"

	"idlemesh/ledger/record"
)

// supervise folds what changes a job while its leases run.
func (s *State) supervise(e record.Entry) error {
	switch {
	case e.Kind == record.TypeTopUp && e.TopUp != nil:
		return s.topUp(e.Idem, *e.TopUp)
	case e.Kind == record.TypeVoucher && e.Voucher != nil:
		return s.vouch(e.Voucher.Value)
	case e.Kind == record.TypeAdopt && e.Adopt != nil:
		return s.adopt(*e.Adopt)
	}
	return ErrForeign
}

// topUp adds to the escrow, or from it to what one lease may use. The ledger adds nothing to a
// job that has ended, so what is seen after its end stands before it.
func (s *State) topUp(key record.Ref, e record.TopUp) error {
	switch {
	case s.ID == (record.Ref{}) || e.Job != s.ID:
		return ErrForeign
	case s.added[key] || s.Closed != 0 && e.Lease != (record.Ref{}):
		return ErrOrder
	}
	if e.Lease == (record.Ref{}) {
		if e.Amount > math.MaxUint64-s.Free {
			return fmt.Errorf("%w: adds %s to the %s that are free", ErrOrder, e.Amount, s.Free)
		}
		s.Free += e.Amount
		s.Added += e.Amount
		s.added[key] = true
		return nil
	}
	i, live := s.shard[e.Lease]
	switch {
	case !live:
		return ErrOrder
	case e.Amount > s.Free || e.Amount > math.MaxUint64-s.Tasks[i].Reserve:
		return fmt.Errorf("%w: reserves %s of the %s that are free", ErrOrder, e.Amount, s.Free)
	}
	s.Free -= e.Amount
	s.Tasks[i].Reserve += e.Amount
	s.added[key] = true
	return nil
}

// Posted returns the number of the highest voucher that the log has of a live lease.
func (s *State) Posted(lease record.Ref) uint32 { return s.vouchers[lease] }

// vouch notes what a lease that runs has come to. The ledger takes none after a cut, so one
// that is seen after it stands before it: its provider has posted it, and was paid.
func (s *State) vouch(v record.Voucher) error {
	if c, cut := s.cuts[v.Lease]; cut && v.Amount > c.paid && s.Closed == 0 {
		more := v.Amount - c.paid
		s.cuts[v.Lease] = cutLease{c.shard, v.Amount}
		s.Free -= min(more, s.Free)
		s.Spent += more
		s.Tasks[c.shard].Spent += more
		return nil
	}
	i, live := s.shard[v.Lease]
	switch {
	case s.ID == (record.Ref{}) || !live:
		return ErrForeign // of another job, or of a lease that has ended: a voucher does not say
	case s.Closed != 0 || v.Epoch != s.Epoch || v.Epoch != s.Tasks[i].Epoch || v.N <= s.vouchers[v.Lease]:
		return ErrOrder
	}
	t := &s.Tasks[i]
	if v.Amount < t.Vouched || v.Amount > t.Reserve {
		return fmt.Errorf("%w: pays %s, after %s, of a reserve of %s", ErrOrder, v.Amount, t.Vouched, t.Reserve)
	}
	t.Vouched, s.vouchers[v.Lease] = v.Amount, v.N
	return nil
}

// adopt begins an epoch. What runs then can only be cut.
func (s *State) adopt(a record.Adopt) error {
	switch {
	case s.ID == (record.Ref{}) || a.Job != s.ID:
		return ErrForeign
	case s.Closed != 0 || s.Epoch == math.MaxUint32 || a.Epoch != s.Epoch+1:
		return ErrOrder
	}
	s.Epoch = a.Epoch
	return nil
}
