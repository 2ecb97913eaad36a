// Package auction is a gateway's account of how it placed tasks: the records, the journal that
// keeps them, and the audit that computes each award again from the ledger and the signed bids.
//
// Records are public, as adverts and the ledger are: they say nothing of what a job runs.
package auction

import (
	"math"
	"slices"

	"idlemesh/ledger/record"
	"idlemesh/mesh/market"
)

// A Record is one thing that happened to a job on the market. Its gateway signs it when it
// hands it out. One with only a Census tells why tasks found no node.
type Record struct {
	Job    record.Ref    `cbor:"1,keyasint"`
	Time   record.Millis `cbor:"2,keyasint"` // by the gateway's clock
	Round  *Round        `cbor:"3,keyasint,omitempty"`
	Census *Census       `cbor:"4,keyasint,omitempty"`
	Loss   *Loss         `cbor:"5,keyasint,omitempty"`
}

// Type implements record.Record.
func (Record) Type() record.Type { return "idlemesh/auction" }

// A Round is one call for bids: all that the award depends on beside the job's terms.
type Round struct {
	Entries  uint64        `cbor:"1,keyasint"` // of the log, that the gateway had applied
	MaxPrice record.Amount `cbor:"2,keyasint"` // the job's, the mesh's, or what the tenant's own nodes cost: the least
	Beacon   record.Ref    `cbor:"3,keyasint,omitzero"`
	Tasks    []Attempt     `cbor:"4,keyasint"`
	Bids     []Bid         `cbor:"5,keyasint"`
	Own      bool          `cbor:"6,keyasint,omitempty"` // only a node that the tenant owns or has reserved was asked
}

// An Attempt names one try at a task.
type Attempt struct {
	Shard   uint32 `cbor:"1,keyasint" json:"task"`
	Attempt uint32 `cbor:"2,keyasint" json:"attempt"`
}

// A Bid is a node's signed bid, what the gateway knew of the node, and what came of it.
type Bid struct {
	Signed   record.Signed[record.Bid] `cbor:"1,keyasint"`
	Owner    record.NodeID             `cbor:"2,keyasint,omitzero"`
	Standing market.Standing           `cbor:"3,keyasint"`
	Age      record.Millis             `cbor:"4,keyasint"`
	RTT      record.Millis             `cbor:"5,keyasint"`
	Result   market.Row                `cbor:"6,keyasint"`
}

// A Census is the nodes that could not start a task, and what would let more of them.
type Census struct {
	Nodes int                 `cbor:"1,keyasint"` // all that were known
	Out   []Out               `cbor:"2,keyasint"` // those with the fewest reasons
	Relax []market.Relaxation `cbor:"3,keyasint"`
	Own   bool                `cbor:"4,keyasint,omitempty"` // tasks were waiting for their tenant's own nodes
}

// An Out is a node that fell out before the auction.
type Out struct {
	Node   record.NodeID   `cbor:"1,keyasint"`
	Device record.Device   `cbor:"2,keyasint"`
	Ask    record.Amount   `cbor:"3,keyasint"` // per hour of the device
	FitsAt record.Amount   `cbor:"4,keyasint"` // the highest ask that would have won, were price its only reason
	Why    []market.Reason `cbor:"5,keyasint"`
	Away   bool            `cbor:"6,keyasint,omitempty"` // busy, but not with this gateway's tasks
}

// A Loss says why an attempt ended without a receipt.
type Loss struct {
	Lease record.Ref    `cbor:"1,keyasint"`
	Node  record.NodeID `cbor:"2,keyasint"`
	Why   string        `cbor:"3,keyasint"`
}

// nodes lists those that the record names.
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

// maxOut is how many nodes a census names.
const maxOut = 20

// SomeFit reports whether a node is known not to have fallen out.
func (c *Census) SomeFit() bool { return len(c.Out) < min(c.Nodes, maxOut) }

// TakeCensus looks at every node of a book for t, but those that bid in the round, if there is one.
func TakeCensus(b *market.Book, now record.Millis, t market.Task, round *Round) *Census {
	top, bidders := round.toBeat(), Record{Round: round}.nodes()
	offers := b.OffersFor(now, t)
	c := &Census{Nodes: len(offers)}
	for _, o := range offers {
		if len(o.Why) > 0 && len(c.Out) < maxOut && !slices.Contains(bidders, o.Node) {
			n := b.Candidate(now, o.Node)
			c.Out = append(c.Out, Out{o.Node, o.Device, n.Advert.Ask, b.FitsAt(now, t, o.Node, top), o.Why, b.Away(o.Node)})
		}
	}
	if len(c.Out) > 0 {
		c.Relax = b.Relaxations(now, t)
	}
	return c
}

// Losers lists each node's bids that have not won.
func (r *Round) Losers() map[record.NodeID][]record.Ref {
	lost := map[record.NodeID][]record.Ref{}
	for _, b := range r.Bids {
		if !b.Result.Won {
			lost[b.Signed.By()] = append(lost[b.Signed.By()], b.Signed.Ref())
		}
	}
	return lost
}

// toBeat returns the highest score with which one more bid would have won.
func (r *Round) toBeat() record.Amount {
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
