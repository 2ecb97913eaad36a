package fleet

import (
	"cmp"
	"slices"

	"idlemesh/ledger/record"
	"idlemesh/mesh/market"
)

// This file holds the only rule on which providers can check a job. The quote and admission apply it through Coverage,
// and the verifier through Checkers.

// A Checker is a provider's device, or a group of its devices, that can recompute a task.
type Checker struct {
	Key     record.PublicKey
	Devices record.DeviceSet
	Rate    record.Amount // its ask for an hour of reference-GPU work
	IsFree  bool          // it could start now
	IsIdle  bool          // it is free, and has no other work

	vram  uint64
	party record.NodeID
}

// IsIndependentOf reports whether the answers of two checkers count as two.
func (c Checker) IsIndependentOf(other Checker) bool { return c.party != other.party }

// Checkers lists the devices that can check a provider's task of a job, now or once they are free.
func (f *Service) Checkers(job record.Signed[record.Job], provider record.NodeID) []Checker {
	task := market.Task{Terms: job.Value, Tenant: job.By(), Tiered: true}
	f.mu.Lock()
	defer f.mu.Unlock()
	accused := Checker{party: f.partyLocked(provider)}
	return slices.DeleteFunc(f.checkersLocked(task), func(c Checker) bool { return !c.IsIndependentOf(accused) })
}

// checkersLocked lists the devices that can check a task of any provider of which they are independent. They are exact,
// and their nodes are not suspended.
func (f *Service) checkersLocked(t market.Task) (list []Checker) {
	now := f.env.Now()
	t.Requires = record.FeatureExact
	t.Terms.Expires = now + record.DeliveryPeriod
	for _, o := range f.book.OffersFor(now, t) {
		advert, isOffered := f.offers[o.Node]
		why := slices.DeleteFunc(o.Why, concernsOnlyPlacement)
		if isOffered && !slices.ContainsFunc(why, market.Reason.IsLasting) && !f.book.Suspended(now, o.Node) {
			c := f.book.DeviceCandidate(now, o.Node, o.Index)
			list = append(list, Checker{
				Key: advert.key, Devices: o.Devices, Rate: o.Rate, IsFree: len(why) == 0,
				IsIdle: len(why) == 0 && c.Busy == 0 && c.Advert.Free == c.Advert.Slots,
				vram:   o.Device.VRAM, party: f.partyLocked(o.Node),
			})
		}
	}
	return list
}

// concernsOnlyPlacement reports whether a reason that keeps a node from running a task still lets it check the task.
// The filters that say who may see the job's data do not, because they also bind a checker.
func concernsOnlyPlacement(r market.Reason) bool {
	return r == market.TooExpensive || r == market.WrongModel || r == market.TooFar || r == market.Unreliable
}

// partyLocked returns the party that stands behind a node's answers, so that two nodes of one party do not count as
// independent. It is the node's owner, except in a team, where checks look for faulty devices and not for cheats.
func (f *Service) partyLocked(node record.NodeID) record.NodeID {
	if f.env.IsTeam() {
		return node
	}
	return cmp.Or(f.owners.Of(node), node)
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
