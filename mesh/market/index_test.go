package market

import (
	"math"
	"math/rand/v2"
	"slices"
	"testing"

	"idlemesh/ledger/record"
)

var (
	regions = []string{"eu-de", "eu-fr", "eu-se", "us-east", "us-west", "ap-jp", "ap-in", "sa-br"}
	devices = []record.Device{{Model: "T4", VRAM: 16 << 30, Speed: 400},
		{Model: "RTX 3060", VRAM: 12 << 30, Speed: 640},
		{Model: "V100", VRAM: 32 << 30, Speed: 700}, {Model: "A100", VRAM: 80 << 30, Speed: 975},
		{Model: "RTX 3090", VRAM: 24 << 30, Speed: 1780}, {Model: "RTX 4090", VRAM: 24 << 30, Speed: 2000}}
)

func wideID(i int) record.NodeID { return record.NodeID{byte(i), byte(i >> 8), byte(i >> 16), 1} }

// advertiseRandom posts a random advert for node i. Its rate is drawn from a log-normal distribution and rounded down
// to the given granularity. One advert in three has no free slot.
func advertiseRandom(t testing.TB, b *Book, r *rand.Rand, at record.Millis, i int, step record.Amount) {
	a, n := good(0).Advert, b.node(wideID(i)) // create the node first, to bypass the maxNodes limit
	a.Seq, a.Expires, a.Free = n.devices[0].advert.Seq+1, at+30_000, uint32(min(r.IntN(3), 1))
	a.Region, a.Device, a.Windows[0].Until = regions[r.IntN(len(regions))], devices[r.IntN(len(devices))],
		at+record.Millis(r.IntN(day))
	a.Ask = record.Amount(200_000*math.Exp(.35*r.NormFloat64())) / step * step * record.Amount(a.Device.Speed) / 1000
	if err := b.Advert(at, n.id, a); err != nil {
		t.Fatal(err)
	}
	n.reputation = Reputation{
		Good: r.Uint64N(5) * 40 * ppm, Bad: r.Uint64N(3) * ppm, Day: int64(at / day), Filled: record.Millis(r.IntN(3)),
	}
	n.since -= record.Millis(r.IntN(4)) * 5 * 3_600_000
	b.SetRTT(n.id, record.Millis(r.IntN(8)*25-1))
}

// runAuctions runs all pending auctions, with every node bidding its advertised ask.
func runAuctions(t testing.TB, b *Book) (awards []Award) {
	for _, s := range b.Next(now) {
		bids := make([]Bid, 0, len(s.Ask))
		for _, id := range s.Ask {
			c := b.Candidate(now, id)
			if !slices.ContainsFunc(awards, func(a Award) bool { return a.Bid.By == id }) {
				bids = append(bids, bid(c, c.Advert.Ask))
				bids[len(bids)-1].Job = s.Tasks[0].Job
			}
		}
		res, err := b.Decide(now, s, bids, record.Ref{1})
		if err != nil {
			t.Fatal(err)
		}
		awards = append(awards, res.Awards...)
	}
	return awards
}

func largeBook(t testing.TB, nodes int) *Book {
	r, b := rand.New(rand.NewPCG(5, 6)), NewBook(record.DefaultParams(), 0)
	for i := range nodes {
		advertiseRandom(t, b, r, now, i, 1)
	}
	return b
}

func TestLargeBook(t *testing.T) {
	b, other := largeBook(t, 3000), task()
	other.Job = record.Ref{8}
	b.Enqueue(now, append(tasks(5), other)...)
	if got := runAuctions(t, b); len(got) != 6 || b.index.buckets == nil {
		t.Errorf("%d awards, want 6 by the index", len(got))
	}
	other.Terms.Needs.Region = "moon"
	b.Enqueue(now, other)
	if s := b.Next(now); len(s) != 1 || s[0].Err.Error() != "no provider fits: 3000 are outside region moon" {
		t.Errorf("steps %v, want every node counted", s)
	}
}

func TestShortlistIncludesCompetitorOfLargeOwner(t *testing.T) {
	n := &census{t: task(), p: record.DefaultParams()}
	for i := range 50 {
		n.fits = append(n.fits, fit{&Candidate{ID: id(i), Owner: id(999)}, 100_000})
	}
	n.fits = append(n.fits, fit{new(good(50)), 200_000})
	if !slices.Contains(n.shortlist(1, record.Ref{1}), id(50)) {
		t.Error("only one owner is asked, and would be paid the ceiling")
	}
}

func TestShortTasksOvertakeUntilLongOnesHaveWaited(t *testing.T) {
	for waited, first := range map[record.Millis]byte{120_000: 8, day: 7} {
		b, long, short := NewBook(record.DefaultParams(), 0), task(), task()
		long.Work, long.Since, short.Job, short.Since = hour, now-waited, record.Ref{8}, now-60_000
		b.Enqueue(now, long, short)
		if b.order(now)[0].job[0] != first {
			t.Errorf("after %d ms job %d is not first", waited, first)
		}
	}
}

func TestStartedJobKeepsQueuePosition(t *testing.T) {
	w, _ := newTestBook(t, 1)
	old, newer := tasks(2), task()
	old[0].Since, old[1].Since, newer.Job, newer.Since = now-60_000, now-60_000, record.Ref{8}, now-1000
	w.Enqueue(now, append(old, newer)...)
	w.wantOneStep()
	if w.order(now)[0].job != old[0].Job {
		t.Error("the job's second task is queued behind a newer job")
	}
}

// BenchmarkMillionAdverts measures the time from a task's arrival to its award: index search, shortlist, 20 bids and
// pricing.
func BenchmarkMillionAdverts(b *testing.B) {
	book := largeBook(b, 1_000_000)
	book.reindex(now)
	for name, need := range map[string]record.Needs{"any": {}, "region+model": {Region: "eu", Model: "4090"}} {
		b.Run(name, func(b *testing.B) {
			t := task()
			t.Terms.Needs = need
			for b.Loop() {
				book.Enqueue(now, t)
				if len(runAuctions(b, book)) != 1 {
					b.Fatal("no award")
				}
				book.Release(t)
			}
		})
	}
}
