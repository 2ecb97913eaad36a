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

// A Finding is what an audit says of one lease.
type Finding struct {
	Attempt
	Entry    uint64        `json:"entry"`
	Node     record.NodeID `json:"node"`
	Bids     int           `json:"bids"`
	Void     int           `json:"void_bids"` // by the gateway's word
	Rate     record.Amount `json:"rate_ucr_per_gpu_hour"`
	Computed record.Amount `json:"computed_ucr_per_gpu_hour"`
	Fault    string        `json:"fault,omitempty"`
}

// An Audit reads the whole log in order, and checks each lease of one job against the round
// that its gateway signed. Owners and reliabilities must be the log's. Round trips, the ages of
// adverts, and that no bid was left out, are the gateway's word.
type Audit struct {
	Findings []Finding

	mesh    record.Mesh
	job     record.Ref
	terms   *record.Job
	due     []record.Signed[Record] // by Round.Entries
	rounds  map[wonBid]Finding
	owners  account.Owners
	history history
}

type wonBid struct {
	gateway record.NodeID
	Attempt
	bid, beacon record.Ref
}

// NewAudit begins the audit of a job, given its records.
func NewAudit(m record.Mesh, job record.Ref, records []record.Signed[Record]) *Audit {
	due := slices.DeleteFunc(slices.Clone(records), func(r record.Signed[Record]) bool { return r.Value.Round == nil || r.Value.Job != job })
	slices.SortStableFunc(due, func(x, y record.Signed[Record]) int { return cmp.Compare(x.Value.Round.Entries, y.Value.Round.Entries) })
	return &Audit{mesh: m, job: job, due: due, rounds: map[wonBid]Finding{}, history: history{
		admitted: map[record.Ref]bool{}, leases: map[record.Ref]record.NodeID{}, standing: map[record.NodeID]market.Standing{}, convicted: map[record.NodeID]record.Millis{}}}
}

// Add takes the next entry of the log.
func (a *Audit) Add(index uint64, at record.Millis, signed record.Signed[record.Entry]) {
	for ; a.terms != nil && len(a.due) > 0 && a.due[0].Value.Round.Entries <= index; a.due = a.due[1:] {
		a.decide(a.due[0])
	}
	e := signed.Value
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
			f.Fault = "its bid wins in no auction that the gateway shows"
		} else if f.Computed != l.Rate {
			f.Fault = cmp.Or(f.Fault, fmt.Sprintf("the bids come to a rate of %v", f.Computed))
		}
		f.Attempt, f.Entry, f.Node, f.Rate = task, index, l.Bid.By(), l.Rate
		a.Findings = append(a.Findings, f)
	}
}

// decide holds a round again, and notes who wins it at what rate.
func (a *Audit) decide(signed record.Signed[Record]) {
	r, f := signed.Value.Round, Finding{}
	var bids []market.Bid
	nodes, refs := map[record.NodeID]market.Candidate{}, map[market.Bid]record.Ref{}
	for _, b := range r.Bids {
		if f.Bids++; b.Result.Void {
			f.Void++
			continue
		}
		x := market.Bid{By: b.Signed.By(), Bid: b.Signed.Value}
		if err := a.agrees(b, signed.Value.Time); err != nil {
			f.Fault = fmt.Sprintf("node %s: %v", x.By.Short(), err)
		}
		nodes[x.By] = market.Candidate{ID: x.By, Owner: b.Owner, Standing: b.Standing, Age: b.Age, RTT: b.RTT,
			Advert: record.Advert{Device: x.Device, Ask: max(x.Ask, nodes[x.By].Advert.Ask)}}
		bids, refs[x] = append(bids, x), b.Signed.Ref()
	}
	tasks := make([]market.Task, len(r.Tasks))
	for i, t := range r.Tasks {
		tasks[i] = market.Task{Job: a.job, Terms: *a.terms, Shard: t.Shard, Attempt: t.Attempt}
	}
	res := market.Assign(tasks, bids)
	if !r.Own { // a round that fails has no winner
		res, _ = market.Decide(tasks, bids, func(id record.NodeID) market.Candidate { return nodes[id] }, r.Beacon, record.Params{Reserve: r.MaxPrice})
	}
	for _, w := range res.Awards {
		f.Computed = w.Rate
		a.rounds[wonBid{signed.By(), Attempt{w.Task.Shard, w.Task.Attempt}, refs[w.Bid], r.Beacon}] = f
	}
}

const (
	rounding     = 100     // ppm by which reliabilities differ that were folded in another order
	verdictDelay = 180_000 // ms within which a gateway counts a verdict
)

// agrees reports whether what a gateway says of a bidder is what the log says.
func (a *Audit) agrees(b Bid, at record.Millis) error {
	id := b.Signed.By()
	said, is := b.Standing.Reliability(), a.history.standing[id].After(at, record.Entry{}).Reliability()
	switch {
	case b.Owner != a.owners.Of(id):
		return errors.New("the ledger has another owner")
	case said+rounding < is || said > is+rounding && at > a.history.convicted[id]+verdictDelay:
		return fmt.Errorf("a reliability of %d ppm, where the ledger has %d", said, is)
	}
	return nil
}

// history folds standings as gateways do: from the jobs that one of them has admitted.
type history struct {
	admitted  map[record.Ref]bool
	leases    map[record.Ref]record.NodeID
	standing  map[record.NodeID]market.Standing
	convicted map[record.NodeID]record.Millis
}

func (h history) add(at record.Millis, e record.Entry, byGateway bool) {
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
		h.standing[id] = h.standing[id].After(at, e)
	}
}
