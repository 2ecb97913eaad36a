package market

import (
	"bytes"
	"cmp"
	"slices"

	"idlemesh/ledger/record"
)

// An Offer is the price and eligibility for a job of one device, or of one group of a node's devices.
type Offer struct {
	Node   record.NodeID
	Device record.Device
	Rate   record.Amount // ask per hour of reference-GPU work
	Time   record.Millis // run time of DefaultWork on this node
	Why    []Reason      // why the node cannot start a task now; empty if it can
	// Devices holds the devices that the task would get, and Index is the one that the other fields describe.
	Devices record.DeviceSet
	Index   int

	absence absence
}

// Offers lists every device's offer for a job with the given terms. Eligible nodes come first, in auction order. The
// other nodes follow, sorted by how many requirements they fail. Offers does not modify the book.
func (b *Book) Offers(now record.Millis, terms record.Job) []Offer {
	return b.OffersFor(now, Task{Terms: terms})
}

// OffersFor is like Offers for a task of an admitted job.
func (b *Book) OffersFor(now record.Millis, t Task) []Offer {
	type scoredOffer struct {
		Offer
		score record.Amount
	}
	var all []scoredOffer
	for _, c := range t.groups(b.candidates(now), now, b.params) {
		o := t.offer(&c)
		o.absence = c.absence(now)
		bad, score := assess(&t, &c, now, b.params)
		bad.add(Declined, b.jobs[t.Job] != nil && b.jobs[t.Job].declined[c.ID])
		for ; bad != 0; bad &= bad - 1 {
			o.Why = append(o.Why, bad.first())
		}
		all = append(all, scoredOffer{o, score})
	}
	slices.SortFunc(all, func(x, y scoredOffer) int {
		return cmp.Or(len(x.Why)-len(y.Why), cmp.Compare(x.score, y.score), bytes.Compare(x.Node[:], y.Node[:]),
			x.Index-y.Index)
	})
	var offers []Offer
	for _, o := range all {
		offers = append(offers, o.Offer)
	}
	return offers
}

func (t *Task) offer(c *Candidate) Offer {
	return Offer{
		Node: c.ID, Device: c.Advert.Device, Rate: t.rate(c), Time: span(DefaultWork, 0, t.device(c).Speed),
		Devices: c.devices(), Index: c.Index,
	}
}

// Relaxations lists the single changes to t's job that would let more nodes fit.
func (b *Book) Relaxations(now record.Millis, t Task) []Relaxation {
	return b.census(now, t, b.candidates(now), nil).noMatch().Nearest
}

// A Row is the outcome of one bid in an auction.
type Row struct {
	Void   bool          // the bid was late, unsolicited or inconsistent with the advert
	Score  record.Amount // rate plus risk and latency penalties, per hour of reference-GPU work
	Won    bool
	Rate   record.Amount // rate paid, if the bid won
	WinsAt record.Amount // highest ask that would have won; see Loss
}

// The void method reports whether a bid must be excluded from the auction. That is the case if the bid has expired,
// if its devices were not asked for, or if the node is not available long enough for the task.
func (s Step) void(x *Bid, now record.Millis) bool {
	return x.Expires <= now || !slices.Contains(s.Ask, x.By) || !slices.Contains(s.asked(x.By), x.Devices()) ||
		!fitsWindow(x.Window, now, s.Tasks[0].requiredWindow(x.Device.Speed))
}

// Rows returns the outcome of each bid, given the result that Decide just returned.
func (b *Book) Rows(now record.Millis, s Step, bids []Bid, res Result) []Row {
	won, winsAt := map[Bid]record.Amount{}, map[record.NodeID]record.Amount{}
	for _, a := range res.Awards {
		won[a.Bid] = a.Rate
	}
	for _, l := range res.Lost {
		winsAt[l.ID] = max(winsAt[l.ID], l.WinsAt)
	}
	rows, t := make([]Row, len(bids)), s.Tasks[0]
	for i, x := range bids {
		c, r := b.bidder(now, s, &x), &rows[i]
		r.Score = score(&t, c.bidding(&x), x.Ask, Ceiling(t, b.params))
		if r.Rate, r.Won = won[x]; !r.Won {
			r.Void, r.WinsAt = s.void(&x, now) || !c.advertises(&t, &x), winsAt[x.By]
		}
	}
	return rows
}

// FitsAt returns the highest price per device-hour that the node could ask for task t while keeping its score within
// both the given limit and the task's price ceiling.
func (b *Book) FitsAt(now record.Millis, t Task, id record.NodeID, top record.Amount) record.Amount {
	return b.CandidateFitsAt(t, b.Candidate(now, id), top)
}

// CandidateFitsAt is like FitsAt for any device of a node.
func (b *Book) CandidateFitsAt(t Task, c Candidate, top record.Amount) record.Amount {
	limit := Ceiling(t, b.params)
	return t.highestAsk(t.device(&c), min(top, limit), penalty(&t, &c, limit))
}

// Params returns the current market parameters.
func (b *Book) Params() record.Params { return b.params }

var explanations = [...]string{Stale: "no longer answers", WrongNode: "is not the node of --node",
	WrongRegion: "is outside --region",
	WrongTier:   "does not offer this --tier", WrongModel: "has a device whose name does not match --gpu",
	TooSmall:  "has less than --min-vram",
	Simulated: "is simulated, which this mesh does not allow", NoWindow: "is not on offer long enough",
	TooFar:       "is farther than --max-rtt",
	Unreliable:   "is below --min-reliability",
	TooExpensive: "costs more than --max-price, --max-total or the mesh allows",
	Declined:     "declines this job", OtherOffer: "bids other than it advertises", Avoided: "lost this task before",
	Busy:  "is busy now",
	Later: "has a window that is long enough later", Outdated: "must upgrade meshctl to run this job",
	TooFewGPUs: "has fewer GPUs than --gpus", Untested: "is waiting for a test of its speed, memory or region",
	Untestable: "has an unproven speed, memory or region", Refuted: "makes a claim that a test has refuted",
	LacksBadge: "lacks the badge for --badge or --tier", WeakIsolation: "is below --isolation",
	NotListed: "is not a --provider", Inexact: "has not passed the self-test for exact results",
	NoOwnKernels:   "runs no own kernels, because of an older meshctl or a self-test that has not passed",
	NoArrayKernels: "runs no arrays, because of an older meshctl or a device without float64",
	KernelsClosed:  "does not allow the kernels of strangers, which own-kernels in its policy decides"}

// Explain describes the reason as a phrase about a node, such as "is busy now".
func (r Reason) Explain() string {
	if int(r) >= len(explanations) {
		return r.String()
	}
	return explanations[r]
}

// IsLasting reports whether a phrase of Offer.Explain gives a reason that waiting does not remove.
func IsLasting(phrase string) bool {
	i := slices.Index(explanations[:], phrase)
	return i > 0 && Reason(i).IsLasting()
}

// IsLasting reports whether waiting does not remove the reason.
func (r Reason) IsLasting() bool { return r != Stale && !transientReasons.has(r) }

// Away reports whether a node is unavailable even though this book has assigned no task to it. In that case, the
// node's owner or another gateway is using the device.
func (b *Book) Away(id record.NodeID) bool {
	n := b.nodes[id]
	return n != nil && !n.busy() &&
		!slices.ContainsFunc(n.devices, func(d *device) bool { return d.advert.Free > 0 && d.backoffUntil == 0 })
}
