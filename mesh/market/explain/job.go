package explain

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"idlemesh/ledger/account"
	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/market/auction"
)

// A Job is the history of a job on the market.
type Job struct {
	Job      string       `json:"job"`
	Events   []Event      `json:"events"`
	Auctions []Auction    `json:"auctions"`
	Out      []Out        `json:"fell_out"` // nodes that were ineligible when the gateway last checked
	Relax    []Relaxation `json:"relax"`
	Time     Time         `json:"time"`
	// Waiting says why a task has no provider now. Only the job's tenant is told.
	Waiting string `json:"why_waiting,omitempty"`
}

// An Event is one line in a job's timeline.
type Event struct {
	Time record.Millis `json:"unix_ms"`
	Text string        `json:"text"`
}

// An Auction lists the bids of one round, lowest score first.
type Auction struct {
	Time  record.Millis     `json:"unix_ms"`
	Tasks []auction.Attempt `json:"tasks"`
	Bids  []Bid             `json:"bids"`
}

// A Bid is one bid in an Auction. Amounts are per hour of reference-GPU work.
type Bid struct {
	Node        record.NodeID `json:"node"`
	Device      record.Device `json:"device"`
	Ask         record.Amount `json:"ask_ucr_per_gpu_hour"`
	Reliability uint32        `json:"reliability_ppm"`
	RTT         record.Millis `json:"rtt_ms"`
	Score       record.Amount `json:"score_ucr_per_gpu_hour"`
	Result      string        `json:"result"` // won, lost or void
	Paid        record.Amount `json:"paid_ucr_per_gpu_hour"`
}

// An Out describes a node that was not asked to bid, and the reason why.
type Out struct {
	Node   record.NodeID `json:"node"`
	Device record.Device `json:"device"`
	Why    string        `json:"why"`
}

// A Relaxation gives `meshctl submit` flags that would make more nodes eligible, and the lowest ask among those
// nodes.
type Relaxation struct {
	Flags string        `json:"flags"`
	Nodes int           `json:"nodes"`
	Ask   record.Amount `json:"ask_ucr_per_gpu_hour"`
}

// Time breaks down a job's elapsed time by phase, summed over its tasks.
type Time struct {
	Waiting   record.Millis `json:"waiting_ms"`
	Cut       record.Millis `json:"cut_ms"` // time in attempts that ended without a receipt
	Staging   record.Millis `json:"staging_ms"`
	Running   record.Millis `json:"running_ms"`
	Returning record.Millis `json:"returning_ms"`
}

// OfJob explains a job. It works for any tenant's job, because all but Job.Waiting is public.
func OfJob(ctx context.Context, c *client.Client, job record.Ref) (Job, error) {
	entries, list, err := readJob(ctx, c, job)
	if err != nil {
		return Job{}, err
	}
	s := timeline{Job: Job{Job: job.JobID(), Auctions: []Auction{}, Out: []Out{}, Relax: []Relaxation{}},
		ceiling: c.Mesh().Value.Params.Reserve, isTeam: c.IsTeam(),
		rounds: map[record.Ref]auction.Record{}, losses: map[record.Ref]string{}, running: map[record.Ref]entry{},
		waiting: map[uint32]record.Millis{}}
	for _, r := range list {
		s.addRecord(r.Value)
	}
	for _, e := range entries {
		s.addEntry(e)
	}
	if len(s.waiting) > 0 {
		s.Waiting, _ = c.WhyWaiting(ctx, job) // The gateway refuses anyone but the tenant.
	}
	s.closeIntervals(record.At(time.Now()))
	slices.SortStableFunc(s.Events, func(x, y Event) int { return cmp.Compare(x.Time, y.Time) })
	return s.Job, nil
}

type timeline struct {
	Job
	rounds  map[record.Ref]auction.Record // auction records by bid
	losses  map[record.Ref]string         // loss reasons by lease
	running map[record.Ref]entry          // entries of the running leases
	waiting map[uint32]record.Millis      // when each waiting task began to wait
	ceiling record.Amount                 // the lower of the job's and the mesh's price limit
	saved   record.Amount                 // what a durable service has paid for its leases that ended at a snapshot
	isTeam  bool
}

// priced formats the part of an event that names a price. It returns "" in a team.
func (s *timeline) priced(format string, a ...any) string {
	if s.isTeam {
		return ""
	}
	return fmt.Sprintf(format, a...)
}

func (s *timeline) addEvent(at record.Millis, format string, a ...any) {
	s.Events = append(s.Events, Event{at, fmt.Sprintf(format, a...)})
}

func (s *timeline) addRecord(r auction.Record) {
	if c := r.Census; c != nil {
		s.Out, s.Relax = []Out{}, []Relaxation{}
		for _, o := range c.Out {
			s.Out = append(s.Out, Out{o.Node, o.Device, exclusionText(o)})
		}
		for _, x := range c.Relax {
			s.Relax = append(s.Relax, Relaxation{x.Flags, x.Fits, x.Price})
		}
	}
	switch {
	case r.Loss != nil:
		s.losses[r.Loss.Lease] = ": " + r.Loss.Why
	case r.Round != nil:
		s.addRound(r)
	case r.Census == nil:
	case r.Census.Own:
		s.addEvent(r.Time, "waits for a node of its tenant's own; see --overflow")
	case r.Census.Nodes == 0:
		s.addEvent(r.Time, "finds no node: none is connected")
	case len(s.Out) == 0 || r.Census.SomeFit():
		s.addEvent(r.Time, "waits for its turn, or for a bid that holds")
	default:
		s.addEvent(r.Time, "finds no node among %d: the nearest, %s, %s",
			r.Census.Nodes, s.Out[0].Node.Short(), s.Out[0].Why)
	}
}

func (s *timeline) addRound(r auction.Record) {
	a := Auction{Time: r.Time, Tasks: r.Round.Tasks}
	for _, b := range r.Round.Bids {
		v, result := b.Signed.Value, "lost"
		if b.Result.Won {
			result = "won"
		} else if b.Result.Void {
			result = "void"
		}
		s.rounds[b.Signed.Ref()] = r
		a.Bids = append(a.Bids, Bid{
			b.Signed.By(), v.Device, v.Device.Rate(v.Ask), b.Standing.Reliability(), b.RTT, b.Result.Score,
			result, b.Result.Rate,
		})
	}
	slices.SortFunc(a.Bids, func(x, y Bid) int {
		return cmp.Or(cmp.Compare(x.Score, y.Score), cmp.Compare(y.Result, x.Result))
	})
	if !r.Round.Own {
		s.Auctions = append(s.Auctions, a)
	}
}

func (s *timeline) addEntry(e entry) {
	switch {
	case e.Job != nil:
		t := e.Job.Value
		s.ceiling = min(s.ceiling, t.MaxPrice)
		limits := s.priced(", for at most %v cr per GPU-hour and %v cr in all", t.MaxPrice, t.MaxTotal)
		s.Events = slices.Insert(s.Events, 0, Event{e.time, "submitted as " + t.Tier.String() + limits})
		for i := range min(t.Shards, account.MaxShards) {
			s.waiting[i] = e.time
		}
	case e.Lease != nil && e.Lease.Value.Renews != record.Ref{}:
		s.running[e.Lease.Ref()] = e
	case e.Lease != nil:
		s.addLease(e)
	case e.Settle != nil && e.Settle.Receipt.Value.End == record.Saved:
		s.addSavedLease(e)
	case e.Cut != nil:
		s.addLostLease(e.time, e.Cut.Lease)
	case e.Settle != nil && !e.Settle.Receipt.Value.End.Paid():
		s.addLostLease(e.time, e.Settle.Receipt.Value.Lease)
		if paid := e.Settle.Voucher.Value.Amount; paid > 0 {
			s.addEvent(e.time, "task %d cost %v cr until then", e.Settle.Receipt.Value.Shard, paid)
		}
	case e.Settle != nil:
		r := e.Settle.Receipt.Value
		s.addEvent(e.time, "task %d ended on %s (%s, exit code %d)%s", r.Shard, e.Settle.Receipt.By().Short(),
			r.End, r.ExitCode(), s.priced(" and cost %v cr", s.saved+e.Settle.Voucher.Value.Amount))
		s.Time.Staging += r.Phases.Stage + r.Phases.Start
		s.Time.Running += r.Phases.Run
		s.Time.Returning += r.Phases.Return
		delete(s.running, r.Lease)
	case e.Close != nil:
		s.addEvent(e.time, "the job ended: %s", e.Close.Why)
		s.closeIntervals(e.time)
	}
}

func (s *timeline) addLease(e entry) {
	l := e.Lease.Value
	how := fmt.Sprintf("at %v cr per GPU-hour", l.Rate)
	if r, known := s.rounds[l.Bid.Ref()]; known {
		// Use the time of the auction as the start of the lease, because the ledger entry is written slightly later.
		e.time = min(e.time, max(r.Time, s.waiting[l.Shard]))
		switch n := len(r.Round.Bids); {
		case r.Round.Own:
			how = "at no price: its tenant owns or has reserved it"
		case r.Round.MaxPrice < s.ceiling:
			how += fmt.Sprintf(", below the %v that its tenant's own node asks or the mesh allows", r.Round.MaxPrice+1)
		case n <= len(r.Round.Tasks):
			how += ", near the ceiling: no other bid was left to set the price"
		default:
			how += fmt.Sprintf(", from %d bids", n)
		}
	}
	s.addEvent(e.time, "task %d went to %s%s", l.Shard, l.Bid.By().Short(), s.priced(" %s", how))
	if since, hasWaited := s.waiting[l.Shard]; hasWaited { // A service that wakes has slept instead.
		s.Time.Waiting += e.time - since
	}
	s.running[e.Lease.Ref()] = e
	delete(s.waiting, l.Shard)
}

// addSavedLease ends a lease of a durable service. It lists only the last lease of a run, which has no new snapshot.
func (s *timeline) addSavedLease(e entry) {
	r := e.Settle.Receipt
	if began, runs := s.running[r.Value.Lease]; runs {
		s.Time.Running += e.time - began.time
		delete(s.running, r.Value.Lease)
	}
	s.saved += e.Settle.Voucher.Value.Amount
	if !r.Value.SavesState() {
		s.addEvent(e.time, "task %d left %s, and is asleep until its next call%s", r.Value.Shard, r.By().Short(),
			s.priced("; it has cost %v cr so far", s.saved))
	}
}

func (s *timeline) addLostLease(at record.Millis, lease record.Ref) {
	if e, runs := s.running[lease]; runs {
		s.addEvent(at, "task %d left %s%s", e.Lease.Value.Shard, e.Lease.Value.Bid.By().Short(), s.losses[lease])
		s.Time.Cut += at - e.time
		s.waiting[e.Lease.Value.Shard] = at
		delete(s.running, lease)
	}
}

// closeIntervals adds the time accrued by tasks that are still waiting or running.
func (s *timeline) closeIntervals(at record.Millis) {
	for _, since := range s.waiting {
		s.Time.Waiting += max(at-since, 0)
	}
	for _, e := range s.running {
		s.Time.Running += max(at-e.time, 0)
	}
	clear(s.waiting)
}
