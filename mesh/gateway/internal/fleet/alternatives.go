package fleet

import (
	"slices"

	"idlemesh/ledger/record"
	"idlemesh/mesh/market"
)

// HasOtherOffer reports whether a provider other than the given one could start a task of the job now.
func (f *Service) HasOtherOffer(job record.Signed[record.Job], than record.NodeID) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	offers := f.book.OffersFor(f.env.Now(), market.Task{Terms: job.Value, Tenant: job.By()})
	return slices.ContainsFunc(offers, func(o market.Offer) bool { return o.Node != than && len(o.Why) == 0 })
}
