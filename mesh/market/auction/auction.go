// Package auction records how a gateway placed tasks. It defines the auction records, the journal that stores them,
// and the audit that recomputes each award from the ledger and the signed bids. A Journal is safe for concurrent use;
// an Audit is not.
//
// Records are public, like adverts and the ledger. They reveal nothing about a job's module or private inputs.
package auction

import (
	"math"
	"slices"

	"idlemesh/ledger/record"
	"idlemesh/mesh/market"
)

// A Record is one market event of a job. The gateway signs the record when a client requests it. A record with only a
// Census explains why tasks found no node.
type Record struct {
	Job    record.Ref    `cbor:"1,keyasint"`
	Time   record.Millis `cbor:"2,keyasint"` // gateway's clock
	Round  *Round        `cbor:"3,keyasint,omitempty"`
	Census *Census       `cbor:"4,keyasint,omitempty"`
	Loss   *Loss         `cbor:"5,keyasint,omitempty"`
}

// Type implements record.Record.
func (Record) Type() record.Type { return "idlemesh/auction" }

// A Round is one call for bids. Together with the job's terms it holds every input of the award.
type Round struct {
	Entries uint64 `cbor:"1,keyasint"` // number of log entries that the gateway had applied
	// MaxPrice is the lowest of three prices: the job's limit, the mesh's limit, and the ask of the tenant's own
	// nodes.
	MaxPrice record.Amount `cbor:"2,keyasint"`
	Beacon   record.Ref    `cbor:"3,keyasint,omitzero"`
	Tasks    []Attempt     `cbor:"4,keyasint"`
	Bids     []Bid         `cbor:"5,keyasint"`
	// Own is set if the only node asked to bid was one that the tenant owns or has reserved.
	Own bool `cbor:"6,keyasint,omitempty"`
	// Tiered is market.Task.Tiered.
	Tiered bool `cbor:"7,keyasint,omitempty"`
}

// An Attempt identifies one attempt to run a task.
type Attempt struct {
	Shard   uint32 `cbor:"1,keyasint" json:"task"`
	Attempt uint32 `cbor:"2,keyasint" json:"attempt"`
}

// A Bid holds a node's signed bid, what the gateway knew about the node, and the bid's result.
type Bid struct {
	Signed   record.Signed[record.Bid] `cbor:"1,keyasint"`
	Owner    record.NodeID             `cbor:"2,keyasint,omitzero"`
	Standing market.Reputation         `cbor:"3,keyasint"`
	Age      record.Millis             `cbor:"4,keyasint"`
	RTT      record.Millis             `cbor:"5,keyasint"`
	Result   market.Row                `cbor:"6,keyasint"`
	// Missing is how many more bytes of public inputs the node had to download than the best-placed bidder. Private
	// inputs never count.
	Missing uint64 `cbor:"7,keyasint,omitempty"`
}

// A Census lists the nodes that could not start a task, and the changes to the job that would make more nodes
// eligible.
type Census struct {
	Nodes int                 `cbor:"1,keyasint"` // number of known nodes
	Out   []Exclusion         `cbor:"2,keyasint"` // the excluded nodes with the fewest reasons
	Relax []market.Relaxation `cbor:"3,keyasint"`
	Own   bool                `cbor:"4,keyasint,omitempty"` // tasks were waiting for their tenant's own nodes
}

// An Exclusion describes a node that was filtered out before the auction.
type Exclusion struct {
	Node   record.NodeID   `cbor:"1,keyasint"`
	Device record.Device   `cbor:"2,keyasint"`
	Ask    record.Amount   `cbor:"3,keyasint"` // price per device-hour
	FitsAt record.Amount   `cbor:"4,keyasint"` // highest ask that would have won if price were the only obstacle
	Why    []market.Reason `cbor:"5,keyasint"`
	Away   bool            `cbor:"6,keyasint,omitempty"` // busy with work that this gateway did not assign
}

// A Loss says why an attempt ended without a receipt.
type Loss struct {
	Lease record.Ref    `cbor:"1,keyasint"`
	Node  record.NodeID `cbor:"2,keyasint"`
	Why   string        `cbor:"3,keyasint"`
}

// nodes returns the IDs of all nodes that the record mentions.
func (r Record) nodes() (list []record.NodeID) {
	if r.Round != nil {
		for _, b := range r.Round.Bids {
			list = append(list, b.Signed.By())
		}
	}
	if r.Census != nil {
		for _, o := range r.Census.Out {
			list = append(list, o.Node)
		}
	}
	if r.Loss != nil {
		list = append(list, r.Loss.Node)
	}
	return list
}

// maxExclusions is the maximum number of nodes listed in a census.
const maxExclusions = 20

// SomeFit reports whether the census shows that at least one node was eligible.
func (c *Census) SomeFit() bool { return len(c.Out) < min(c.Nodes, maxExclusions) }

// TakeCensus checks every node in the order book against task t. It omits the nodes that bid in the given round,
// which may be nil.
func TakeCensus(b *market.Book, now record.Millis, t market.Task, round *Round) *Census {
	top, bidders := round.maxWinningScore(), Record{Round: round}.nodes()
	c, seen := &Census{}, map[record.NodeID]bool{}
	for _, o := range b.OffersFor(now, t) {
		if seen[o.Node] {
			continue // A node counts by its best device.
		}
		seen[o.Node] = true
		c.Nodes++
		if len(o.Why) > 0 && len(c.Out) < maxExclusions && !slices.Contains(bidders, o.Node) {
			n := b.DeviceCandidate(now, o.Node, o.Index)
			c.Out = append(c.Out, Exclusion{
				o.Node, o.Device, n.Advert.Ask, b.CandidateFitsAt(t, n, top), o.Why, b.Away(o.Node),
			})
		}
	}
	if len(c.Out) > 0 {
		c.Relax = b.Relaxations(now, t)
	}
	return c
}

// Losers returns the losing bids of each node.
func (r *Round) Losers() map[record.NodeID][]record.Ref {
	lost := map[record.NodeID][]record.Ref{}
	for _, b := range r.Bids {
		if !b.Result.Won {
			lost[b.Signed.By()] = append(lost[b.Signed.By()], b.Signed.Ref())
		}
	}
	return lost
}

// maxWinningScore returns the highest score that one more bid could have had and still won.
func (r *Round) maxWinningScore() record.Amount {
	if r == nil {
		return math.MaxUint64
	}
	won, last := 0, record.Amount(1)
	for _, b := range r.Bids {
		if b.Result.Won {
			won, last = won+1, max(last, b.Result.Score)
		}
	}
	if won < len(r.Tasks) {
		return math.MaxUint64
	}
	return last - 1
}
