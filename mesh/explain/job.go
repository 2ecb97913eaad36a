package explain

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"idlemesh/ledger/account"
	"idlemesh/ledger/record"
	"idlemesh/mesh/auction"
	"idlemesh/mesh/client"
)

// A Job is the story of a job on the market.
type Job struct {
	Job      string       `json:"job"`
	Events   []Event      `json:"events"`
	Auctions []Auction    `json:"auctions"`
	Out      []Out        `json:"fell_out"` // when the gateway last looked
	Relax    []Relaxation `json:"relax"`
	Time     Time         `json:"time"`
}

// An Event is one line of the story.
type Event struct {
	Time record.Millis `json:"unix_ms"`
	Text string        `json:"text"`
}

// An Auction is the table of one round, the lowest score first.
type Auction struct {
	Time  record.Millis     `json:"unix_ms"`
	Tasks []auction.Attempt `json:"tasks"`
	Bids  []Bid             `json:"bids"`
}

// A Bid is a row of that table. Amounts are per hour of reference-GPU work.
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

// An Out is a node that was not asked, and why.
type Out struct {
	Node   record.NodeID `json:"node"`
	Device record.Device `json:"device"`
	Why    string        `json:"why"`
}

// A Relaxation is flags of submit that would let more nodes fit, and what the cheapest asks.
type Relaxation struct {
	Flags string        `json:"flags"`
	Nodes int           `json:"nodes"`
	Ask   record.Amount `json:"ask_ucr_per_gpu_hour"`
}

// Time is where the time went, summed over the tasks.
type Time struct {
	Waiting   record.Millis `json:"waiting_ms"`
	Cut       record.Millis `json:"cut_ms"` // in attempts without a receipt
	Staging   record.Millis `json:"staging_ms"`
	Running   record.Millis `json:"running_ms"`
	Returning record.Millis `json:"returning_ms"`
}

// OfJob explains a job, anybody's: all of it is public.
func OfJob(ctx context.Context, c *client.Client, job record.Ref) (Job, error) {
	entries, list, err := readJob(ctx, c, job)
	if err != nil {
		return Job{}, err
	}
	s := story{Job: Job{Job: job.JobID(), Auctions: []Auction{}, Out: []Out{}, Relax: []Relaxation{}}, ceiling: c.Mesh().Value.Params.Reserve,
		rounds: map[record.Ref]auction.Record{}, losses: map[record.Ref]string{}, running: map[record.Ref]entry{}, waiting: map[uint32]record.Millis{}}
	for _, r := range list {
		s.addRecord(r.Value)
	}
	for _, e := range entries {
		s.addEntry(e)
	}
	s.stop(record.At(time.Now()))
	slices.SortStableFunc(s.Events, func(x, y Event) int { return cmp.Compare(x.Time, y.Time) })
	return s.Job, nil
}

type story struct {
	Job
	rounds  map[record.Ref]auction.Record // by bid
	losses  map[record.Ref]string         // by lease
	running map[record.Ref]entry          // leases
	waiting map[uint32]record.Millis      // tasks, since
	ceiling record.Amount                 // the lower of the job's and the mesh file's
}

func (s *story) say(at record.Millis, format string, a ...any) {
	s.Events = append(s.Events, Event{at, fmt.Sprintf(format, a...)})
}

func (s *story) addRecord(r auction.Record) {
	if c := r.Census; c != nil {
		s.Out, s.Relax = []Out{}, []Relaxation{}
		for _, o := range c.Out {
			s.Out = append(s.Out, Out{o.Node, o.Device, whyOut(o)})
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
		s.say(r.Time, "waits for a node of its tenant's own; see --overflow")
	case r.Census.Nodes == 0:
		s.say(r.Time, "finds no node: none is connected")
	case len(s.Out) == 0 || r.Census.SomeFit():
		s.say(r.Time, "waits for its turn, or for a bid that holds")
	default:
		s.say(r.Time, "finds no node among %d: the nearest, %s, %s", r.Census.Nodes, s.Out[0].Node.Short(), s.Out[0].Why)
	}
}

func (s *story) addRound(r auction.Record) {
	a := Auction{Time: r.Time, Tasks: r.Round.Tasks}
	for _, b := range r.Round.Bids {
		v, result := b.Signed.Value, "lost"
		if b.Result.Won {
			result = "won"
		} else if b.Result.Void {
			result = "void"
		}
		s.rounds[b.Signed.Ref()] = r
		a.Bids = append(a.Bids, Bid{b.Signed.By(), v.Device, v.Device.Rate(v.Ask), b.Standing.Reliability(), b.RTT, b.Result.Score, result, b.Result.Rate})
	}
	slices.SortFunc(a.Bids, func(x, y Bid) int { return cmp.Or(cmp.Compare(x.Score, y.Score), cmp.Compare(y.Result, x.Result)) })
	if !r.Round.Own {
		s.Auctions = append(s.Auctions, a)
	}
}

func (s *story) addEntry(e entry) {
	switch {
	case e.Job != nil:
		t := e.Job.Value
		s.ceiling = min(s.ceiling, t.MaxPrice)
		s.Events = slices.Insert(s.Events, 0, Event{e.time, fmt.Sprintf("submitted as %s, for at most %v cr per GPU-hour", t.Tier, t.MaxPrice)})
		for i := range min(t.Shards, account.MaxShards) {
			s.waiting[i] = e.time
		}
	case e.Lease != nil:
		s.addLease(e)
	case e.Cut != nil:
		s.lose(e.time, e.Cut.Lease)
	case e.Settle != nil && !e.Settle.Receipt.Value.End.Paid():
		s.lose(e.time, e.Settle.Receipt.Value.Lease)
	case e.Settle != nil:
		r := e.Settle.Receipt.Value
		s.say(e.time, "task %d ended on %s (%s, exit code %d) and cost %v cr", r.Shard, e.Settle.Receipt.By().Short(), r.End, r.ExitCode(), e.Settle.Voucher.Value.Amount)
		s.Time.Staging += r.Phases.Stage + r.Phases.Start
		s.Time.Running += r.Phases.Run
		s.Time.Returning += r.Phases.Return
		delete(s.running, r.Lease)
	case e.Close != nil:
		s.say(e.time, "the job ended: %s", e.Close.Why)
		s.stop(e.time)
	}
}

func (s *story) addLease(e entry) {
	l := e.Lease.Value
	how := fmt.Sprintf("at %v cr per GPU-hour", l.Rate)
	if r, known := s.rounds[l.Bid.Ref()]; known {
		e.time = min(e.time, max(r.Time, s.waiting[l.Shard])) // the log hears of a lease late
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
	s.say(e.time, "task %d went to %s %s", l.Shard, l.Bid.By().Short(), how)
	s.Time.Waiting += e.time - s.waiting[l.Shard]
	s.running[e.Lease.Ref()] = e
	delete(s.waiting, l.Shard)
}

func (s *story) lose(at record.Millis, lease record.Ref) {
	if e, runs := s.running[lease]; runs {
		s.say(at, "task %d left %s%s", e.Lease.Value.Shard, e.Lease.Value.Bid.By().Short(), s.losses[lease])
		s.Time.Cut += at - e.time
		s.waiting[e.Lease.Value.Shard] = at
		delete(s.running, lease)
	}
}

// stop counts the time of the tasks that still wait or run.
func (s *story) stop(at record.Millis) {
	for _, since := range s.waiting {
		s.Time.Waiting += max(at-since, 0)
	}
	for _, e := range s.running {
		s.Time.Running += max(at-e.time, 0)
	}
	clear(s.waiting)
}
