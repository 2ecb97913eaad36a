package market

import (
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"math/rand/v2"
	"slices"

	"idlemesh/ledger/record"
)

// near is ε: candidates whose cost is within so many ppm of R of the best are equal
// enough to draw among.
const near = 50_000

// bidders is how many nodes are asked for k tasks.
func bidders(k int) int { return max(20, 3*k) }

// shortlist returns whom to ask for k tasks. Were it always the cheapest, gateways
// with the same adverts would all ask the same few, and find them taken.
func (n *census) shortlist(k int, beacon record.Ref) []record.NodeID {
	most := bidders(k)
	if len(n.fits) <= most {
		return ids(n.fits)
	}
	top := n.fits[0].score + record.Amount(record.MulDiv(uint64(Ceiling(n.t, n.p)), near, ppm))
	pool := slices.IndexFunc(n.fits, func(f fit) bool { return f.score > top })
	if pool < 0 {
		pool = len(n.fits)
	}
	// Were the cheapest all of one owner, nobody would be asked who sets its price.
	least := 0
	for seats := (seats{}); least < len(n.fits) && seats.taken < most; least++ {
		seats.offer(n.fits[least].Owner)
	}
	return draw(n.fits[:max(pool, least)], most, n.t.Job, beacon)
}

// perOwner is how many nodes of one owner a draw takes.
const perOwner = 2

// seats counts the nodes that a draw could take.
type seats struct {
	taken int
	of    map[record.NodeID]int
}

func (s *seats) offer(owner record.NodeID) {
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

// draw picks owner groups by beacon, at most two nodes of each, until there are most.
func draw(pool []fit, most int, job, beacon record.Ref) []record.NodeID {
	type ticket struct {
		lot uint64 // of its owner
		at  int
	}
	salt, tickets := sha256.Sum256(slices.Concat(job[:], beacon[:])), make([]ticket, len(pool))
	for i, f := range pool {
		tickets[i] = ticket{drawLot(salt, f.owner()), i}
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

// drawLot mixes two hashes. Nobody knows the salt when choosing a key, so a cheap mix is enough.
func drawLot(salt [32]byte, owner record.NodeID) uint64 {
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
