package market

import (
	"crypto/ed25519"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"

	"idlemesh/ledger/record"
)

// A testBook is a Book with simulated bidders and their signing keys.
type testBook struct {
	*testing.T
	*Book
	keys map[record.NodeID]ed25519.PrivateKey
}

func newTestBook(t *testing.T, slots ...uint32) (*testBook, []record.NodeID) {
	w := &testBook{t, NewBook(record.DefaultParams(), 0), map[record.NodeID]ed25519.PrivateKey{}}
	var ids []record.NodeID
	for i, n := range slots {
		key := ed25519.NewKeyFromSeed(append(make([]byte, 31), byte(i+1)))
		id := record.IDOf(key.Public().(ed25519.PublicKey))
		w.keys[id] = key
		ids = append(ids, id)
		a := asking(1, record.Amount(100_000+i*1000)).Advert
		a.Slots, a.Free = n, n
		w.advertise(now, id, a)
	}
	return w, ids
}

func (w *testBook) advertise(at record.Millis, id record.NodeID, a record.Advert) {
	w.Helper()
	if err := w.Advert(at, id, a); err != nil {
		w.Fatal(err)
	}
	w.SetRTT(id, 1)
}

// bids returns one bid per task from each node in the step, limited by the node's slots.
func (w *testBook) bids(s Step) (bids []Bid) {
	for _, id := range s.Ask {
		c := w.Candidate(now, id)
		for i := range min(uint32(len(s.Tasks)), c.Advert.Slots) {
			b := bid(c, c.Advert.Ask)
			b.Nonce, b.Job = uint64(i), s.Tasks[0].Job
			bids = append(bids, b)
		}
	}
	return bids
}

func (w *testBook) lease(a Award) record.Entry {
	w.Helper()
	signed, err := record.Sign(w.keys[a.Bid.By], a.Bid.Bid)
	if err != nil {
		w.Fatal(err)
	}
	l, err := record.Sign(w.keys[a.Bid.By], record.Lease{Bid: signed, Job: a.Task.Job, Shard: a.Task.Shard, Attempt: 1})
	if err != nil {
		w.Fatal(err)
	}
	return record.Entry{Kind: record.TypeLease, Lease: &l}
}

func (w *testBook) settle(lease record.Entry, end record.End) record.Entry {
	w.Helper()
	r, err := record.Sign(w.keys[lease.Lease.Value.Bid.By()],
		record.Receipt{Lease: lease.Lease.Ref(), Job: lease.Lease.Value.Job, End: end})
	if err != nil {
		w.Fatal(err)
	}
	return record.Entry{Kind: record.TypeSettle, Settle: &record.Settle{Receipt: r}}
}

func (w *testBook) decide(s Step, bids []Bid) Result {
	w.Helper()
	res, err := w.Decide(now, s, bids, record.Ref{1})
	if err != nil {
		w.Fatal(err)
	}
	return res
}

func (w *testBook) wantOneStep() Step {
	w.Helper()
	steps := w.Next(now)
	if len(steps) != 1 || steps[0].Err != nil {
		w.Fatalf("Next = %d steps %+v, want one that asks", len(steps), steps)
	}
	return steps[0]
}

func (w *testBook) wantNoSteps(why string) {
	w.Helper()
	if steps := w.Next(now); len(steps) != 0 {
		w.Fatalf("%s: Next = %+v, want nothing", why, steps)
	}
}

func TestBookPlacesWaitsAndFrees(t *testing.T) {
	w, ids := newTestBook(t, 1, 1)
	w.Enqueue(now, tasks(3)...)
	s := w.wantOneStep()
	if len(s.Tasks) != 2 || len(s.Ask) != 2 {
		t.Fatalf("got %d tasks and %d nodes, want 2 of each for the two free slots", len(s.Tasks), len(s.Ask))
	}
	w.Enqueue(now, tasks(3)...)
	w.wantNoSteps("asked already")
	res := w.decide(s, w.bids(s))
	if len(res.Awards) != 2 {
		t.Fatalf("%d awards, want 2", len(res.Awards))
	}
	w.wantNoSteps("slots are held")
	if err := w.Explain(now, task().Job); err == nil || err.Error() != "no provider is free: 2 are busy" {
		t.Errorf("Explain: %v", err)
	}
	var leases []record.Entry
	for _, a := range res.Awards {
		leases = append(leases, w.lease(a))
		w.Observe(now, leases[len(leases)-1])
		w.Observe(now, leases[len(leases)-1])
	}
	if steps := w.Next(now + 10_000); len(steps) != 0 {
		t.Fatalf("leased slots were freed by a timeout: Next = %+v", steps)
	}
	if got := w.Candidate(now, leases[0].Lease.Value.Bid.By()); got.Busy != 2 && got.Busy != 1 ||
		got.Standing.Filled != now {
		t.Errorf("candidate %+v, want it busy and its last lease at now", got)
	}
	end := w.settle(leases[0], record.Exited)
	w.Observe(now, end)
	w.Observe(now, end)
	w.Observe(now, record.Entry{Kind: record.TypeCut, Cut: &record.Cut{Lease: leases[1].Lease.Ref()}})
	good := w.Candidate(now, leases[0].Lease.Value.Bid.By()).Standing
	bad := w.Candidate(now, leases[1].Lease.Value.Bid.By()).Standing
	if good.Good+bad.Good != ppm || good.Bad+bad.Bad != ppm {
		t.Errorf("reputations %+v and %+v, want one good and one bad", good, bad)
	}
	for _, id := range ids {
		if c := w.Candidate(now, id); c.Busy != 0 {
			t.Errorf("%d in use, want none", c.Busy)
		}
	}
	if s := w.wantOneStep(); len(s.Tasks) != 1 || s.Tasks[0].Shard != 2 {
		t.Errorf("Next places %+v, want shard 2", s.Tasks)
	}
}

func TestBookWaits(t *testing.T) {
	t.Run("a node that does not bid is skipped for a second", func(t *testing.T) {
		w, _ := newTestBook(t, 1)
		w.Enqueue(now, task())
		if res := w.decide(w.wantOneStep(), nil); len(res.Unplaced) != 1 {
			t.Fatalf("%+v, want the task unplaced", res)
		}
		w.wantNoSteps("quiet")
		if steps := w.Next(now + noBidBackoff); len(steps) != 1 || len(steps[0].Ask) != 1 {
			t.Errorf("after a second %+v, want it asked again", steps)
		}
	})
	t.Run("a suspended node is skipped even if it advertises", func(t *testing.T) {
		w, ids := newTestBook(t, 1)
		w.Suspend(ids[0], now+10_000)
		a := w.nodes[ids[0]].devices[0].advert
		a.Seq++
		w.advertise(now, ids[0], a)
		w.Enqueue(now, task())
		w.wantNoSteps("suspended")
		if steps := w.Next(now + 10_000); len(steps) != 1 || len(steps[0].Ask) != 1 {
			t.Errorf("after the suspension got %+v, want the node asked again", steps)
		}
	})
	t.Run("an undecided step releases its slots after a timeout", func(t *testing.T) {
		w, _ := newTestBook(t, 1)
		w.Enqueue(now, task())
		w.wantOneStep()
		other := task()
		other.Job = record.Ref{8}
		w.Enqueue(now, other)
		w.wantNoSteps("held")
		if steps := w.Next(now + slotHoldTimeout); len(steps) != 1 {
			t.Errorf("%+v, want the other job's step", steps)
		}
	})
	t.Run("Release frees an award's slot", func(t *testing.T) {
		w, _ := newTestBook(t, 1)
		w.Enqueue(now, task())
		s := w.wantOneStep()
		a := w.decide(s, w.bids(s)).Awards[0]
		w.Enqueue(now, a.Task)
		w.wantNoSteps("held")
		w.Release(a.Task)
		w.wantOneStep()
	})
	t.Run("a tie changes nothing", func(t *testing.T) {
		w, ids := newTestBook(t, 1, 1)
		a := w.nodes[ids[0]].devices[0].advert
		a.Seq = 1
		w.advertise(now, ids[1], a)
		w.Enqueue(now, task())
		s := w.wantOneStep()
		if _, err := w.Decide(now, s, w.bids(s), record.Ref{}); !errors.Is(err, ErrTie) {
			t.Fatalf("Decide: %v, want ErrTie", err)
		}
		if res := w.decide(s, w.bids(s)); len(res.Awards) != 1 {
			t.Errorf("with a beacon %+v, want an award", res)
		}
	})
	t.Run("expired, short-window and unsolicited bids lose", func(t *testing.T) {
		w, _ := newTestBook(t, 1)
		w.Enqueue(now, task())
		s := w.wantOneStep()
		bids := slices.Repeat(w.bids(s), 3)
		bids[0].Expires, bids[1].Window.Until, bids[2].By = now, now+1000, id(77)
		if res := w.decide(s, bids); len(res.Awards) != 0 || len(res.Lost) != 3 {
			t.Errorf("%+v, want all three lost", res)
		}
	})
	t.Run("a node that lost the task is asked only if no other fits", func(t *testing.T) {
		w, ids := newTestBook(t, 1, 1)
		k := task()
		k.Avoid = ids[:1]
		w.Enqueue(now, k)
		s := w.wantOneStep()
		if !slices.Equal(s.Ask, ids[1:]) {
			t.Fatalf("asks %v, want the other", s.Ask)
		}
		w.Drop(k.Job)
		k.Avoid = ids
		w.Enqueue(now, k)
		if s := w.wantOneStep(); len(s.Ask) != 2 {
			t.Errorf("asks %v, want both", s.Ask)
		}
	})
	t.Run("a task does not wait for a busy node that has lost it too", func(t *testing.T) {
		w, ids := newTestBook(t, 1, 1)
		k, busy := task(), w.Candidate(now, ids[0]).Advert
		k.Avoid, busy.Free, busy.Seq = ids, 0, busy.Seq+1
		w.advertise(now, ids[0], busy)
		w.Enqueue(now, k)
		if s := w.wantOneStep(); !slices.Equal(s.Ask, ids[1:]) {
			t.Errorf("asks %v, want the free one", s.Ask)
		}
	})
	t.Run("a job that all nodes decline has no match", func(t *testing.T) {
		w, ids := newTestBook(t, 1)
		w.Enqueue(now, task())
		s := w.wantOneStep()
		w.Decline(task().Job, ids[0])
		w.decide(s, nil)
		var e *NoMatchError
		if steps := w.Next(now); len(steps) != 1 || !errors.As(steps[0].Err, &e) || e.Counts[Declined] != 1 {
			t.Errorf("%+v, want no match", steps)
		}
	})
	t.Run("an expired job", func(t *testing.T) {
		w, _ := newTestBook(t, 1)
		w.Enqueue(now, tasks(2)...)
		steps := w.Next(now + 600_001)
		if len(steps) != 1 || !errors.Is(steps[0].Err, ErrExpired) || len(steps[0].Tasks) != 2 {
			t.Errorf("%+v, want both tasks expired", steps)
		}
		if len(w.jobs) != 0 {
			t.Errorf("%d queues are left", len(w.jobs))
		}
	})
	t.Run("a job waits five minutes for a node whose advert expired", func(t *testing.T) {
		w, ids := newTestBook(t, 1)
		late := w.nodes[ids[0]].devices[0].advert.Expires
		k := task()
		k.Terms.Expires = late + 2*AdvertRetention
		w.Enqueue(late, k)
		for at := late; at < late+AdvertRetention; at += 1000 {
			if steps := w.Next(at); len(steps) != 0 {
				t.Fatalf("%+v, %d ms after the advert's end", steps, at-late)
			}
		}
		if steps := w.Next(late + AdvertRetention); len(steps) != 1 || steps[0].Err == nil {
			t.Errorf("%+v, want no match", steps)
		}
	})
	t.Run("patience", func(t *testing.T) {
		b := NewBook(record.DefaultParams(), 3000)
		b.Enqueue(now, task())
		if steps := b.Next(now + 2999); len(steps) != 0 {
			t.Errorf("got %+v before the grace period ended, want no steps", steps)
		}
		if steps := b.Next(now + 3000); len(steps) != 1 || steps[0].Err == nil {
			t.Errorf("%+v, want no match", steps)
		}
		b.Enqueue(now+7000, task())
		if steps := b.Next(now + 7001); len(steps) != 0 {
			t.Errorf("got %+v, want a new grace period while no node is known", steps)
		}
		if steps := b.Next(now + 12_002); len(steps) != 0 {
			t.Errorf("got %+v, want a new grace period after a suspension", steps)
		}
	})
}

func TestBookIsFair(t *testing.T) {
	w, _ := newTestBook(t, 2, 2)
	many := tasks(50)
	few := task()
	few.Job, few.Since = record.Ref{8}, now+1
	w.Enqueue(now, many...)
	w.Enqueue(now, few)
	steps := w.Next(now)
	if len(steps) != 2 || len(steps[0].Tasks) != 3 || len(steps[1].Tasks) != 1 {
		t.Fatalf("got %d steps, want 3 slots for the large job and 1 for the small one", len(steps))
	}
	for _, s := range steps {
		w.decide(s, nil)
	}
	gold := few
	gold.Job, gold.Terms.Tier, gold.Since = record.Ref{9}, record.Gold, now+2
	for id := range w.keys {
		a := w.nodes[id].devices[0].advert
		a.Seq, a.Slots, a.Free, a.Tiers = 5, 1, 1, append(a.Tiers, record.Gold)
		w.advertise(now, id, a)
	}
	w.Enqueue(now, gold)
	if steps := w.Next(now); len(steps) != 2 || steps[0].Tasks[0].Job != gold.Job ||
		steps[1].Tasks[0].Job != few.Job && steps[1].Tasks[0].Job != many[0].Job {
		t.Errorf("%+v, want gold first", steps)
	}
}

func TestAdvertRefused(t *testing.T) {
	for name, change := range map[string]func(*record.Advert){
		"expired":                          func(a *record.Advert) { a.Expires = now },
		"lasts too long":                   func(a *record.Advert) { a.Expires = now + maxAdvertTTL + 1 },
		"no slots":                         func(a *record.Advert) { a.Slots = 0 },
		"so many slots that sums overflow": func(a *record.Advert) { a.Slots = 1 << 31 },
		"more free slots than slots":       func(a *record.Advert) { a.Free = a.Slots + 1 },
		"older":                            func(a *record.Advert) { a.Seq = 4 },
		"the same again":                   func(a *record.Advert) { a.Seq = 5 },
		"a long region":                    func(a *record.Advert) { a.Region = strings.Repeat("x", maxText+1) },
		"a long model":                     func(a *record.Advert) { a.Device.Model = strings.Repeat("x", maxText+1) },
		"too many windows":                 func(a *record.Advert) { a.Windows = make([]record.Window, maxWindows+1) },
	} {
		b := NewBook(record.DefaultParams(), 0)
		a := good(1).Advert
		a.Seq = 5
		if err := b.Advert(now, id(1), a); err != nil {
			t.Fatal(err)
		}
		a.Seq = 6
		change(&a)
		if err := b.Advert(now, id(1), a); !errors.Is(err, ErrAdvert) {
			t.Errorf("%s: %v, want ErrAdvert", name, err)
		}
	}
	b := NewBook(record.DefaultParams(), 0)
	for i := range maxNodes {
		if err := b.Advert(now, record.NodeID{byte(i), byte(i >> 8), 1}, good(1).Advert); err != nil {
			t.Fatal(err)
		}
	}
	stranger := record.NodeID{2: 2}
	if err := b.Advert(now, stranger, good(1).Advert); !errors.Is(err, ErrAdvert) {
		t.Errorf("one node too many: %v, want ErrAdvert", err)
	}
	a := good(1).Advert
	a.Expires = now + 2*AdvertRetention
	later := now + 2*AdvertRetention - 1000
	if err := b.Advert(later, stranger, a); err != nil {
		t.Errorf("after the other adverts expired: %v", err)
	}
}

func TestShortlist(t *testing.T) {
	n := &census{t: task(), p: record.DefaultParams()}
	for i := range 100 {
		c := asking(i, record.Amount(100_000+i*10))
		c.Owner = id(1000 + i/10)
		n.fits = append(n.fits, fit{&c, score(&n.t, &c, c.Advert.Ask, 500_000)})
	}
	first := n.shortlist(1, record.Ref{1})
	owners := map[int]int{}
	for _, x := range first {
		owners[int(x[0])/10]++
	}
	if len(first) != 20 || len(owners) != 10 {
		t.Errorf("%d nodes of %d owners, want 20 of 10", len(first), len(owners))
	}
	for o, k := range owners {
		if k > 2 {
			t.Errorf("%d nodes of owner %d", k, o)
		}
	}
	if slices.Equal(first, n.shortlist(1, record.Ref{2})) {
		t.Error("a different beacon gave the same shortlist")
	}
	n.fits = n.fits[:20]
	if got := n.shortlist(1, record.Ref{}); len(got) != 20 {
		t.Errorf("%d of 20 nodes are asked, want all", len(got))
	}
}

func TestQuote(t *testing.T) {
	w, _ := newTestBook(t, 1, 2)
	terms := task().Terms
	q := w.Quote(now, terms, 0)
	if q.Nodes != 2 || q.Fits != 2 || q.Low == 0 || q.Low > q.High || q.High > q.Ceiling || q.Ceiling != 500_000 ||
		q.NoMatch != nil {
		t.Errorf("%+v", q)
	}
	terms.MaxPrice = 1
	if q = w.Quote(now, terms, 0); q.NoMatch == nil || q.Counts[TooExpensive] != 2 {
		t.Errorf("%+v, want no match", q)
	}
	terms.Shards, terms.MaxPrice, terms.MaxTotal = math.MaxUint32, 500_000, math.MaxUint64
	if q = w.Quote(now, terms, 0); q.Fits != 2 || q.High > q.Ceiling {
		t.Errorf("for a job of the most shards: %+v", q)
	}
}

func ExampleDecide() {
	// Two nodes bid for one task: a fast, expensive one and a slow, cheap one.
	device := func(speed uint32) record.Device { return record.Device{Model: "sim", Speed: speed} }
	nodes := map[record.NodeID]Candidate{
		{1}: {ID: record.NodeID{1}, Advert: record.Advert{Ask: 300_000, Device: device(1000)}},
		{2}: {ID: record.NodeID{2}, Advert: record.Advert{Ask: 50_000, Device: device(250)}},
	}
	t := Task{Terms: record.Job{Shards: 1, MaxPrice: 500_000, MaxTotal: record.Credit}}
	bids := []Bid{
		{By: record.NodeID{1}, Ask: 300_000, Device: device(1000)},
		{By: record.NodeID{2}, Ask: 50_000, Device: device(250)},
	}
	of := func(id record.NodeID) Candidate { return nodes[id] }
	res, err := Decide([]Task{t}, bids, of, record.Ref{}, record.DefaultParams())
	if err != nil {
		fmt.Println(err)
		return
	}
	a := res.Awards[0]
	fmt.Printf("node %d wins: asks %s per hour of reference work, is paid %s\n",
		a.Bid.By[0], a.Bid.Device.Rate(a.Bid.Ask), a.Rate)
	// Output: node 2 wins: asks 0.200000 per hour of reference work, is paid 0.300000
}

func TestOffers(t *testing.T) {
	w, _ := newTestBook(t, 1, 2)
	terms := task().Terms
	all := w.Offers(now, terms)
	if len(all) != 2 || all[1].Why != nil || all[0].Rate > all[1].Rate ||
		all[0].Time != 60_000_000/record.Millis(all[0].Device.Speed) {
		t.Fatalf("%+v", all)
	}
	terms.Needs.Node, terms.Needs.VRAM = all[1].Node, math.MaxUint64
	got := w.Offers(now, terms)
	if got[0].Node != all[1].Node || !slices.Equal(got[0].Why, []Reason{TooSmall}) ||
		!slices.Equal(got[1].Why, []Reason{WrongNode, TooSmall}) {
		t.Errorf("got %+v, want the node with the fewest reasons first and all reasons listed", got)
	}
}

func TestPausedLeaseOccupiesNoSlot(t *testing.T) {
	w, ids := newTestBook(t, 1)
	lease := record.Ref{1}
	wantBusy := func(want uint32) {
		t.Helper()
		for d := range w.node(ids[0]).each(record.FirstDevice) {
			if d.busy != want {
				t.Errorf("%d slots are busy, want %d", d.busy, want)
			}
		}
	}
	w.Leased(now, lease, ids[0], Task{})
	w.SetPaused(lease, true)
	wantBusy(0)
	w.SetPaused(lease, false)
	wantBusy(1)
	w.SetPaused(lease, true)
	w.Ended(now, lease, false)
	wantBusy(0)
}
