package fleet

import (
	"cmp"
	"net"
	"slices"

	"idlemesh/ledger/record"
	"idlemesh/mesh/badge"
	"idlemesh/mesh/gateway/internal/claims"
	"idlemesh/mesh/market"
	"idlemesh/mesh/wire"
)

// A bookView gives the parts of a Service copies of the order book's facts. Each of them declares the methods that it
// needs. The methods take the service's lock, so a part must not hold its own while it calls them.
type bookView struct{ f *Service }

func (v bookView) checkNeeds(t record.Job, nearby *record.Nearby) error {
	return v.f.CheckNeeds(t, nearby)
}

func (v bookView) quoteFor(t market.Task) market.Quote { return v.f.quoteFor(t) }

func (v bookView) taskSizes(blobs []record.Blob) func(record.NodeID) wire.TaskSize {
	return v.f.taskSizes(blobs)
}

// acceptForwarded adds an advert that another gateway has forwarded to the order book.
func (v bookView) acceptForwarded(q wire.FeatureAdvert) error { return v.f.acceptAdvert(q, nil, false) }

// AdvertSeq implements claims.Providers.
func (v bookView) AdvertSeq(id record.NodeID) uint64 {
	v.f.mu.Lock()
	defer v.f.mu.Unlock()
	return v.f.offers[id].Seq
}

// Uniqueness implements claims.Providers.
func (v bookView) Uniqueness(id record.NodeID, device int, uuid record.Ref) claims.Uniqueness {
	v.f.mu.Lock()
	defer v.f.mu.Unlock()
	seller := v.f.badges.Seller(uuid)
	return claims.Uniqueness{
		Last: v.f.badges.Test(id, device, record.ClaimUnique), Seller: seller,
		Contested: seller != id && v.f.offers[seller].Expires > v.f.env.Now(),
	}
}

// LastTest implements region.Providers.
func (v bookView) LastTest(id record.NodeID, device int, claim record.Claim) badge.Test {
	v.f.mu.Lock()
	defer v.f.mu.Unlock()
	return v.f.badges.Test(id, device, claim)
}

// Reweigh implements region.Providers.
func (v bookView) Reweigh(id record.NodeID, now record.Millis) {
	v.f.mu.Lock()
	defer v.f.mu.Unlock()
	if v.f.subjects[id] != nil {
		v.f.weighLocked(id, now)
	}
}

// ForSale implements uptime.Providers.
func (v bookView) ForSale(now record.Millis) map[record.NodeID]record.DeviceSet {
	all := map[record.NodeID]record.DeviceSet{}
	v.f.mu.Lock()
	defer v.f.mu.Unlock()
	for id := range v.f.subjects {
		o := v.f.offers[id]
		if o.Expires <= now || !o.hasUplink(v.f.env.ID) {
			continue
		}
		for i, a := range o.adverts() {
			if isOpen(a, now) && !v.f.book.DeviceCandidate(now, id, i).Evidence.Excluded() {
				all[id] |= record.DevicesOf(i)
			}
		}
	}
	return all
}

// Earners implements uptime.Providers.
func (v bookView) Earners(nodes []record.NodeID) (earners []record.NodeID) {
	v.f.mu.Lock()
	defer v.f.mu.Unlock()
	for _, id := range nodes {
		if v.f.book.Params().Badges.UptimeShare > 0 && v.f.book.Candidate(v.f.env.Now(), id).Standing.Filled > 0 {
			earners = append(earners, id)
		}
	}
	return earners
}

// uplinksOf returns the gateways that a provider stays connected to.
func (v bookView) uplinksOf(provider record.NodeID) []record.NodeID {
	v.f.mu.Lock()
	defer v.f.mu.Unlock()
	return slices.Clone(v.f.offers[provider].uplinks)
}

// addressOf returns the address from which a provider has advertised, or nil.
func (v bookView) addressOf(provider record.NodeID) net.Addr {
	v.f.mu.Lock()
	defer v.f.mu.Unlock()
	return v.f.offers[provider].from
}

// offersFor returns the devices that match a task, and why the others do not.
func (v bookView) offersFor(t market.Task) []market.Offer {
	v.f.mu.Lock()
	defer v.f.mu.Unlock()
	return v.f.book.OffersFor(v.f.env.Now(), t)
}

// estimateFor returns a task's expected price, waiting time and probability of success.
func (v bookView) estimateFor(t market.Task) market.Estimate {
	v.f.mu.Lock()
	defer v.f.mu.Unlock()
	return v.f.book.EstimateFor(v.f.env.Now(), t, v.f.leaseTime)
}

// matchesFor returns the providers that could run a tenant's task, and the highest price that the task may pay.
func (v bookView) matchesFor(
	tenant record.NodeID, t market.Task,
) (_ []market.Match, ceiling record.Amount, _ *market.NoMatchError) {
	reserved := v.f.reservations.HeldBy(tenant, v.f.env.Now())
	v.f.mu.Lock()
	defer v.f.mu.Unlock()
	held := market.Holding{Reserved: reserved, Owned: v.f.book.Owned(v.f.owners.Account(tenant))}
	matches, none := v.f.book.MatchesFor(v.f.env.Now(), held, t)
	return matches, market.Ceiling(t, v.f.book.Params()), none
}

// prospectFor returns the providers that would ever take a task, and whether the tenant owns or has reserved a node.
func (v bookView) prospectFor(tenant record.NodeID, t market.Task) (_ market.Prospect, holdsNodes bool) {
	v.f.mu.Lock()
	prospect := v.f.book.ProspectFor(v.f.env.Now(), t)
	owned := v.f.book.Owned(v.f.owners.Account(tenant))
	v.f.mu.Unlock()
	return prospect, len(owned)+len(v.f.reservations.HeldBy(tenant, v.f.env.Now())) > 0
}

// bookable returns the providers that meet the needs in the gold tier.
func (v bookView) bookable(needs record.Needs) (nodes []market.Candidate) {
	v.f.mu.Lock()
	defer v.f.mu.Unlock()
	for id, o := range v.f.offers {
		n := v.f.book.Candidate(v.f.env.Now(), id)
		if cmp.Or(needs.Node, id) == id && market.Meets(needs, record.Gold, o.Advert, n.RTT, n.Standing.Reliability()) &&
			n.Trusted(needs, record.Gold, v.f.book.Params()) {
			nodes = append(nodes, n)
		}
	}
	return nodes
}

// unreachableFor is how long the forwarded adverts of a provider that could not dial back are ignored, in ms.
const unreachableFor = 60_000

// withdraw takes a provider that is alive but cannot connect to this gateway out of the order book. Jobs then go to
// other providers, or to a gateway that the provider reaches.
func (v bookView) withdraw(id record.NodeID) {
	v.f.mu.Lock()
	defer v.f.mu.Unlock()
	if o, known := v.f.offers[id]; known && o.from == nil {
		o.ignoredUntil = v.f.env.Now() + unreachableFor
		v.f.offers[id] = o
		v.f.book.Withdraw(id)
	}
}

// forwardedTo returns the unexpired adverts that this gateway forwards to another.
func (v bookView) forwardedTo(gateway record.NodeID, now record.Millis) (list []wire.FeatureAdvert) {
	v.f.mu.Lock()
	defer v.f.mu.Unlock()
	for _, o := range v.f.offers {
		if o.forwarded != nil && o.Expires > now && !slices.Contains(o.uplinks, gateway) {
			list = append(list, *o.forwarded)
		}
	}
	return list
}

// heldOffers returns the tenant's owned or reserved nodes that could start the job now, free of charge.
func (v bookView) heldOffers(tenant record.NodeID, t market.Task) (offers []market.Offer) {
	reserved := v.f.reservations.HeldBy(tenant, v.f.env.Now())
	v.f.withBook(func(b *market.Book) {
		offers = b.HeldOffersFor(v.f.env.Now(), market.Holding{
			Reserved: reserved, Owned: b.Owned(v.f.owners.Account(tenant)),
		}, t)
	})
	return offers
}

func (v bookView) deviceCount(id record.NodeID) int {
	v.f.mu.Lock()
	defer v.f.mu.Unlock()
	return 1 + len(v.f.offers[id].more)
}
