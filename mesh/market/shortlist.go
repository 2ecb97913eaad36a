package market

import (
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"math/rand/v2"
	"slices"

	"idlemesh/ledger/record"
)

// shortlistMargin is how far a candidate's score may exceed the best score and still be treated as equally good. It
// is in ppm of the price ceiling. The shortlist is a random sample of such candidates.
const shortlistMargin = 50_000

// shortlistSize returns how many nodes are asked to bid for k tasks.
func shortlistSize(k int) int { return max(20, 3*k) }

// The shortlist method selects the nodes that are asked to bid on k tasks. It picks at random among nearly equal
// candidates to spread the load. Otherwise all gateways would compete for the same few cheapest nodes.
func (n *census) shortlist(k int, beacon record.Ref) []record.NodeID {
	most := shortlistSize(k)
	if len(n.fits) <= most {
		return ids(n.fits)
	}
	top := n.fits[0].score + record.Amount(record.MulDiv(uint64(n.t.discount(Ceiling(n.t, n.p))), shortlistMargin, ppm))
	pool := slices.IndexFunc(n.fits, func(f fit) bool { return f.score > top })
	if pool < 0 {
		pool = len(n.fits)
	}
	// Add more expensive candidates until there are enough different owners. The VCG price comes from other owners'
	// bids, so a shortlist with only one owner would make the tenant pay the ceiling.
	least := 0
	for seats := (ownerQuota{}); least < len(n.fits) && seats.taken < most; least++ {
		seats.add(n.fits[least].Owner)
	}
	return sampleOwners(n.fits[:max(pool, least)], most, n.t.Job, beacon)
}

// withWarm extends a shortlist for k tasks by the cheapest nodes that have cached some of the inputs. It adds up to one
// more than k, because the best losing bid sets the price.
func (n *census) withWarm(ask []record.NodeID, k int) []record.NodeID {
	for i := 0; i < len(n.fits) && k >= 0 && len(n.t.Warm) > 0; i++ {
		if id := n.fits[i].ID; n.t.Warm[id] > 0 {
			k--
			if !slices.Contains(ask, id) {
				ask = append(ask, id)
			}
		}
	}
	return ask
}

// perOwner is the maximum number of nodes of one owner in a shortlist.
const perOwner = 2

// An ownerQuota tracks how full a shortlist is, counting at most perOwner nodes from each owner.
type ownerQuota struct {
	taken int
	of    map[record.NodeID]int
}

func (s *ownerQuota) add(owner record.NodeID) {
	if owner != (record.NodeID{}) {
		if s.of == nil {
			s.of = map[record.NodeID]int{}
		}
		s.of[owner]++
	}
	if s.of[owner] <= perOwner {
		s.taken++
	}
}

// sampleOwners fills a shortlist by visiting the owners in random order and taking up to perOwner nodes from each.
// The beacon is the random seed.
func sampleOwners(pool []fit, most int, job, beacon record.Ref) []record.NodeID {
	type ticket struct {
		lot uint64 // lottery key of the node's owner
		at  int
	}
	salt, tickets := sha256.Sum256(slices.Concat(job[:], beacon[:])), make([]ticket, len(pool))
	for i, f := range pool {
		tickets[i] = ticket{lotteryKey(salt, f.owner()), i}
	}
	slices.SortFunc(tickets, func(x, y ticket) int { return cmp.Or(cmp.Compare(x.lot, y.lot), x.at-y.at) })
	drawn := make([]record.NodeID, 0, most)
	for i, t := range tickets {
		if len(drawn) < most && (i < perOwner || tickets[i-perOwner].lot != t.lot) {
			drawn = append(drawn, pool[t.at].ID)
		}
	}
	return drawn
}

// lotteryKey hashes the salt and the owner's ID into a random sort key. The hash need not be cryptographic: an owner
// cannot pick an ID that sorts first, because IDs are chosen before the salt is known.
func lotteryKey(salt [32]byte, owner record.NodeID) uint64 {
	word := func(at int) uint64 { return binary.BigEndian.Uint64(salt[at:]) ^ binary.BigEndian.Uint64(owner[at:]) }
	return rand.NewPCG(word(0)+word(16), word(8)+word(24)).Uint64()
}

func ids(fits []fit) []record.NodeID {
	out := make([]record.NodeID, len(fits))
	for i, f := range fits {
		out[i] = f.ID
	}
	return out
}
