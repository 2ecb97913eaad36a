package auction

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"idlemesh/ledger/account"
	"idlemesh/ledger/record"
	"idlemesh/mesh/market"
)

// A Finding is the audit result for one lease.
type Finding struct {
	Attempt
	Entry    uint64        `json:"entry"`
	Node     record.NodeID `json:"node"`
	Bids     int           `json:"bids"`
	Void     int           `json:"void_bids"` // bids that the gateway rejected, which the audit cannot verify
	Rate     record.Amount `json:"rate_ucr_per_gpu_hour"`
	Computed record.Amount `json:"computed_ucr_per_gpu_hour"`
	Fault    string        `json:"fault,omitempty"`
}

// An Audit reads the whole log in order and checks each lease of one job against the auction round that the gateway
// signed. Each bidder's owner and reliability must match the log. Round-trip times, advert ages, cached inputs and
// the completeness of the bid list cannot be verified and are taken on trust from the gateway.
type Audit struct {
	Findings []Finding

	mesh    record.Mesh
	job     record.Ref
	terms   *record.Job
	pending []record.Signed[Record] // rounds not yet replayed, sorted by Round.Entries
	rounds  map[wonBid]Finding
	owners  account.Owners
	history reputations
}

type wonBid struct {
	gateway record.NodeID
	Attempt
	bid, beacon record.Ref
}

// NewAudit starts the audit of a job from its auction records.
func NewAudit(m record.Mesh, job record.Ref, records []record.Signed[Record]) *Audit {
	due := slices.DeleteFunc(slices.Clone(records), func(r record.Signed[Record]) bool {
		return r.Value.Round == nil || r.Value.Job != job
	})
	slices.SortStableFunc(due, func(x, y record.Signed[Record]) int {
		return cmp.Compare(x.Value.Round.Entries, y.Value.Round.Entries)
	})
	return &Audit{mesh: m.File(), job: job, pending: due, rounds: map[wonBid]Finding{}, history: reputations{
		admitted: map[record.Ref]bool{}, leases: map[record.Ref]record.NodeID{},
		byNode: map[record.NodeID]market.Reputation{}, convicted: map[record.NodeID]record.Millis{}}}
}

// Add processes the next log entry.
func (a *Audit) Add(index uint64, at record.Millis, signed record.Signed[record.Entry]) {
	for ; a.terms != nil && len(a.pending) > 0 && a.pending[0].Value.Round.Entries <= index; a.pending = a.pending[1:] {
		a.replayRound(a.pending[0])
	}
	e := signed.Value
	if e.Membership != nil {
		a.mesh = a.mesh.WithMembers(*e.Membership, index)
	}
	_, byGateway := a.mesh.Gateway(signed.By())
	a.owners.Apply(signed.By(), at, e)
	a.history.add(at, e, byGateway)
	switch {
	case e.Job != nil && e.Job.Ref() == a.job:
		a.terms = &e.Job.Value
	case e.Lease != nil && e.Lease.Value.Job == a.job:
		l := e.Lease.Value
		task := Attempt{l.Shard, l.Attempt}
		f, won := a.rounds[wonBid{e.Lease.By(), task, l.Bid.Ref(), l.Beacon}]
		if !won {
			f.Fault = "its bid did not win any auction recorded by the gateway"
		} else if f.Computed != l.Rate {
			f.Fault = cmp.Or(f.Fault, fmt.Sprintf("the bids give a rate of %v", f.Computed))
		}
		f.Attempt, f.Entry, f.Node, f.Rate = task, index, l.Bid.By(), l.Rate
		a.Findings = append(a.Findings, f)
	}
}

// replayRound reruns a recorded auction and stores its winners and their rates.
func (a *Audit) replayRound(signed record.Signed[Record]) {
	r, f := signed.Value.Round, Finding{}
	var bids []market.Bid
	nodes, refs := map[record.NodeID]market.Candidate{}, map[market.Bid]record.Ref{}
	for _, b := range r.Bids {
		f.Bids++
		if b.Result.Void {
			f.Void++
			continue
		}
		x := market.Bid{By: b.Signed.By(), Bid: b.Signed.Value}
		if err := a.checkBidder(b, signed.Value.Time); err != nil {
			f.Fault = fmt.Sprintf("node %s: %v", x.By.Short(), err)
		}
		nodes[x.By] = market.Candidate{ID: x.By, Owner: b.Owner, Standing: b.Standing, Age: b.Age, RTT: b.RTT,
			Missing: b.Missing}
		bids, refs[x] = append(bids, x), b.Signed.Ref()
	}
	tasks := make([]market.Task, len(r.Tasks))
	for i, t := range r.Tasks {
		tasks[i] = market.Task{Job: a.job, Terms: *a.terms, Shard: t.Shard, Attempt: t.Attempt, Tiered: r.Tiered}
	}
	res := market.Assign(tasks, bids)
	if !r.Own { // if Decide fails, the round has no winner
		res, _ = market.DecideDevices(tasks, bids, func(x *market.Bid) market.Candidate {
			c := nodes[x.By]
			c.Advert = record.Advert{Device: x.Device, Ask: x.Ask}
			return c
		}, r.Beacon, record.Params{Reserve: r.MaxPrice, Team: a.mesh.Params.Team})
	}
	for _, w := range res.Awards {
		f.Computed = w.Rate
		a.rounds[wonBid{signed.By(), Attempt{w.Task.Shard, w.Task.Attempt}, refs[w.Bid], r.Beacon}] = f
	}
}

const (
	reliabilityTolerance = 100     // ppm; rounding differs when entries are applied in another order
	verdictDelay         = 180_000 // ms that a gateway may take to apply a dispute verdict
)

// checkBidder returns an error if the gateway's record of a bidder's owner or reliability contradicts the log.
func (a *Audit) checkBidder(b Bid, at record.Millis) error {
	id := b.Signed.By()
	claimed, actual := b.Standing.Reliability(), a.history.byNode[id].After(at, record.Entry{}).Reliability()
	switch {
	case b.Owner != a.owners.Of(id):
		return errors.New("the ledger records a different owner")
	case claimed+reliabilityTolerance < actual ||
		claimed > actual+reliabilityTolerance && at > a.history.convicted[id]+verdictDelay:
		return fmt.Errorf("recorded reliability is %d ppm, but the ledger gives %d", claimed, actual)
	}
	return nil
}

// The reputations type recomputes node reputations from the log in the same way as gateways do. It ignores jobs that
// no gateway admitted.
type reputations struct {
	admitted  map[record.Ref]bool
	leases    map[record.Ref]record.NodeID
	byNode    map[record.NodeID]market.Reputation
	convicted map[record.NodeID]record.Millis
}

func (h reputations) add(at record.Millis, e record.Entry, byGateway bool) {
	var lease record.Ref
	switch {
	case e.Job != nil && byGateway:
		h.admitted[e.Job.Ref()] = true
	case e.Lease != nil && h.admitted[e.Lease.Value.Job]:
		h.leases[e.Lease.Ref()] = e.Lease.Value.Bid.By()
	case e.Settle != nil:
		lease = e.Settle.Receipt.Value.Lease
	case e.Cut != nil:
		lease = e.Cut.Lease
	case e.Resolve != nil && e.Resolve.Verdict == record.Upheld:
		lease = e.Resolve.Lease
		h.convicted[h.leases[lease]] = at
	}
	if id, known := h.leases[lease]; known {
		h.byNode[id] = h.byNode[id].After(at, e)
	}
}
