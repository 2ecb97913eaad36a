package fleet

import (
	"idlemesh/ledger/record"
	"idlemesh/mesh/market"
)

// A Checker is a provider that can recompute a task.
type Checker struct {
	Key     record.PublicKey
	Devices record.DeviceSet
}

// Checkers lists the free, exact providers that could have won a job's lease at its rate. It leaves out this node, the
// lease's provider and the other nodes of that provider's owner.
func (f *Service) Checkers(job record.Signed[record.Job], lease record.Lease) (list []Checker) {
	task, accused := market.Task{Terms: job.Value, Tenant: job.By(), Requires: record.FeatureExact}, lease.Bid.By()
	task.Tiered = f.Tiered()
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, o := range f.book.OffersFor(f.env.Now(), task) {
		advert, offered := f.offers[o.Node]
		owner := f.owners.Of(o.Node)
		related := o.Node == accused || owner != (record.NodeID{}) && owner == f.owners.Of(accused)
		if offered && len(o.Why) == 0 && o.Rate <= lease.Rate && o.Node != f.env.ID && !related {
			list = append(list, Checker{advert.key, o.Devices})
		}
	}
	return list
}

// Suspend gives a provider no tasks until the given time.
func (f *Service) Suspend(provider record.NodeID, until record.Millis) {
	f.withBook(func(b *market.Book) { b.Suspend(provider, until) })
}

// CoolingDown returns the providers that keep losing leases.
func (f *Service) CoolingDown(now record.Millis) []record.NodeID {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.book.CoolingDown(now)
}

// Reinstate ends a provider's suspension.
func (f *Service) Reinstate(provider record.NodeID) {
	f.withBook(func(b *market.Book) { b.Reinstate(provider) })
}
