package plan

import (
	"fmt"
	"math"

	"idlemesh/ledger/record"
)

// applyUpdate applies the entries that change a running job: top-ups, vouchers and adoptions.
func (s *State) applyUpdate(e record.Entry) error {
	switch {
	case e.Kind == record.TypeTopUp && e.TopUp != nil:
		return s.topUp(e.Idem, *e.TopUp)
	case e.Kind == record.TypeVoucher && e.Voucher != nil:
		return s.applyVoucher(e.Voucher.Value)
	case e.Kind == record.TypeAdopt && e.Adopt != nil:
		return s.adopt(*e.Adopt)
	}
	return ErrForeign
}

// topUp adds funds to the escrow, or moves unallocated escrow to one lease. Added funds are accepted even if the job
// is already closed. The ledger rejects top-ups for closed jobs, so a late top-up was written before the job closed
// and merely arrived out of order.
func (s *State) topUp(key record.Ref, e record.TopUp) error {
	switch {
	case s.ID == (record.Ref{}) || e.Job != s.ID:
		return ErrForeign
	case s.added[key] || s.Closed != 0 && e.Lease != (record.Ref{}):
		return ErrOrder
	}
	if e.Lease == (record.Ref{}) {
		if e.Amount > math.MaxUint64-s.Free {
			return fmt.Errorf("%w: adding %s credits to the %s unreserved would overflow", ErrOrder, e.Amount, s.Free)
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
		return fmt.Errorf("%w: it reserves %s credits, but only %s are unreserved", ErrOrder, e.Amount, s.Free)
	}
	s.Free -= e.Amount
	s.Tasks[i].Reserve += e.Amount
	s.added[key] = true
	return nil
}

// applyVoucher updates the cumulative amount owed for a lease. A voucher is accepted even if a Cut entry has already
// ended the lease. The ledger rejects vouchers for ended leases, so a late voucher was written before the Cut and
// merely arrived out of order.
func (s *State) applyVoucher(v record.Voucher) error {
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
		// A voucher does not contain the job's ID, so a voucher for an ended lease cannot be told apart from another
		// job's voucher.
		return ErrForeign
	case s.Closed != 0 || !s.Payable(v.Epoch) || v.Epoch != s.Tasks[i].Epoch || v.N <= s.vouchers[v.Lease]:
		return ErrOrder
	}
	t := &s.Tasks[i]
	if v.Amount < t.Vouched || v.Amount > t.Reserve {
		return fmt.Errorf("%w: invalid payment of %s credits after %s already paid, with %s reserved",
			ErrOrder, v.Amount, t.Vouched, t.Reserve)
	}
	t.Vouched, s.vouchers[v.Lease] = v.Amount, v.N
	return nil
}

// Payable reports whether a lease of the given epoch can be paid and settled. After an adoption, that holds only for a
// job with standbys. Any other job's earlier leases can only be ended by a Cut entry.
func (s *State) Payable(epoch uint32) bool { return epoch == s.Epoch || s.Job.Value.Replicated() }

// The adopt method starts a new epoch when another gateway takes over the job.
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
