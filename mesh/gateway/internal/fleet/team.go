package fleet

import (
	"idlemesh/ledger/account"
	"idlemesh/ledger/record"
	"idlemesh/mesh/gateway/internal/follower"
	"idlemesh/mesh/market"
)

// A roster tells the order book about a team's members and nodes. The service's lock must be held.
type roster struct{ *account.Owners }

func (r roster) SlotLimit(member record.NodeID) int { return int(r.Restrictions(member).Slots) }

// Member returns the account on whose behalf a key submits jobs.
func (f *Service) Member(key record.NodeID) record.NodeID {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.owners.Member(key)
}

// CheckNotRemoved returns a Denied error if an operator has removed a key from the team.
func (f *Service) CheckNotRemoved(key record.NodeID) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	return refuseBanned(f.owners.KeyBan(key, record.Forever-1)) // Every other ban has ended by then.
}

// Waits returns the facts that explain why the tasks of some of a team's tenants wait now.
func (f *Service) Waits(tenants ...record.NodeID) *market.Waits {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.book.Waits(f.env.Now(), tenants)
}

// CountLease counts a lease of any gateway towards its tenant's share of a team, until LeaseEnded.
func (f *Service) CountLease(tenant record.NodeID, e follower.Entry) {
	bid := e.Lease.Value.Bid
	f.withBook(func(b *market.Book) { b.BeginUse(e.Time, e.Lease.Ref(), tenant, bid.By(), bid.Value.Devices()) })
}

// describeLocked tells the order book what the ledger says about a provider.
func (f *Service) describeLocked(id record.NodeID) {
	f.book.SetOwner(id, f.owners.Of(id))
	if !f.env.IsTeam() {
		return
	}
	var why string
	if r := f.owners.Restrictions(id); r.Drained {
		why = r.Reason
	}
	f.book.SetDrained(id, why)
	if f.owners.KeyBan(id, record.Forever-1) != nil {
		f.book.Withdraw(id)
		delete(f.offers, id)
	}
}
