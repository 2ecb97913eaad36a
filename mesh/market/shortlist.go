package market

import (
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"math/rand/v2"
	"slices"

	"idlemesh/ledger/record"
)

// shortlistMargin is the score margin, in ppm of the price ceiling, within which candidates count as equal to the
// best and are sampled at random.
const shortlistMargin = 50_000

// shortlistSize returns how many nodes are asked to bid for k tasks.
func shortlistSize(k int) int { return max(20, 3*k) }

// shortlist selects the nodes to ask for bids on k tasks. It samples among nearly equal candidates, because otherwise
// all gateways would ask the same few cheapest nodes and find them taken.
func (n *census) shortlist(k int, beacon record.Ref) []record.NodeID {
	most := shortlistSize(k)
	if len(n.fits) <= most {
		return ids(n.fits)
	}
	top := n.fits[0].score + record.Amount(record.MulDiv(uint64(Ceiling(n.t, n.p)), shortlistMargin, ppm))
	pool := slices.IndexFunc(n.fits, func(f fit) bool { return f.score > top })
	if pool < 0 {
		pool = len(n.fits)
	}
	// Widen the pool until it has enough distinct owners. If one owner had all the cheapest nodes, no competing bid
	// would set the price.
	least := 0
	for seats := (ownerQuota{}); least < len(n.fits) && seats.taken < most; least++ {
		seats.add(n.fits[least].Owner)
	}
	return sampleOwners(n.fits[:max(pool, least)], most, n.t.Job, beacon)
}

// perOwner is the maximum number of nodes of one owner in a shortlist.
const perOwner = 2

// An ownerQuota counts the nodes that a shortlist could include under the perOwner limit.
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

// sampleOwners picks owners in a random order derived from the beacon and takes up to perOwner nodes from each, until
// the shortlist is full.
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

// lotteryKey mixes the salt and the owner's ID into a sort key. A non-cryptographic mix is enough, because owners
// choose their keys before the salt is known.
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
