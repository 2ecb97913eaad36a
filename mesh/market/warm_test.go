package market

import (
	"slices"
	"testing"

	"idlemesh/ledger/record"
)

var halves = []record.Blob{{Ref: record.Ref{1}, Size: 200e6}, {Ref: record.Ref{2}, Size: 200e6}, {Ref: record.Ref{3}, Size: leastWarm - 1}}

func TestDistance(t *testing.T) {
	b := NewBook(record.DefaultParams(), 0)
	b.Staged(now, id(1), halves)
	b.Staged(now, id(1), halves)
	b.Staged(now, id(2), halves[1:])
	for name, tc := range map[string]struct {
		node             int
		near             record.NodeID
		later, rtt, want record.Millis
	}{
		"has all":     {node: 1, rtt: 10, want: 10},
		"has half":    {node: 2, rtt: 10, want: 110},
		"has nothing": {node: 3, rtt: 10, want: 210},
		"with near":   {node: 3, near: id(9), rtt: 10, want: 12},
		"unmeasured":  {node: 3, rtt: -1, want: -1},
		"a day later": {node: 3, later: day, rtt: 10, want: 10},
	} {
		k, c := task(), good(tc.node)
		k.Warm, k.Terms.Needs.Near, c.RTT = b.Warmth(now+tc.later, halves), tc.near, tc.rtt
		q := penalty(&k, &c, 500_000)
		if c.RTT, k.Warm = Distance(k, c), (Warmth{}); c.RTT != tc.want || penalty(&k, &c, 500_000) != q {
			t.Errorf("%s: %d ms, want %d and the same score from that alone", name, c.RTT, tc.want)
		}
	}
}

func TestWarmthIsBounded(t *testing.T) {
	b := NewBook(record.DefaultParams(), 0)
	for i := range maxWarm + 100 {
		b.Staged(now, wideID(i), []record.Blob{halves[0], {Ref: record.Ref(wideID(i)), Size: leastWarm}})
	}
	if has := b.Warmth(now, halves).has; len(b.holders) > maxWarm || len(has) != maxHolders || has[wideID(maxWarm+99)] == 0 {
		t.Errorf("%d blobs, %d holders of one", len(b.holders), len(has))
	}
}

func TestShortlistIsEvenButForWarmNodes(t *testing.T) {
	b, n, asked := NewBook(record.DefaultParams(), 0), &census{t: task(), p: record.DefaultParams()}, make([]int, 96)
	for i := range asked {
		n.fits = append(n.fits, fit{new(good(i)), 100_000})
	}
	b.Staged(now, id(0), halves)
	n.t.Warm = b.Warmth(now, halves)
	for round := range 1000 {
		for _, x := range n.shortlist(1, record.Ref(wideID(round))) {
			asked[slices.IndexFunc(n.fits, func(f fit) bool { return f.ID == x })]++
		}
	}
	if asked[0] != 1000 || slices.Min(asked[1:]) < 150 || slices.Max(asked[1:]) > 250 {
		t.Errorf("asked %v times, want the first always and the others about 200 times", asked)
	}
}

func TestBlobNamedTwiceCountsOnce(t *testing.T) {
	b := NewBook(record.DefaultParams(), 0)
	b.Staged(now, id(1), halves)
	if w := b.Warmth(now, []record.Blob{halves[0], halves[1], halves[0]}); w.most != 400e6 {
		t.Errorf("%d bytes, want 400 MB", w.most)
	}
}

// TestWarmthPricesNoJobOut: a node that asks just what the job offers gets it, though another has the data.
func TestWarmthPricesNoJobOut(t *testing.T) {
	setUp := func(t *testing.T) (w *world, ks []Task, warm, cold record.NodeID) {
		w, ids := newWorld(t, 1, 1)
		ks, warm, cold = tasks(2), ids[0], ids[1]
		a := w.Candidate(now, cold).Advert
		a.Seq, a.Ask = a.Seq+1, w.FitsAt(now, ks[0], cold, maxRate)
		w.advertise(now, cold, a)
		w.Staged(now, warm, halves)
		for i := range ks {
			ks[i].Warm = w.Warmth(now, halves)
		}
		return w, ks, warm, cold
	}
	goesTo := func(w *world, want record.NodeID) {
		s := w.one()
		if res := w.decide(s, w.bids(s)); len(res.Awards) != 1 || res.Awards[0].Bid.By != want {
			w.Errorf("%+v, want one award to %s", res, want.Short())
		}
	}
	t.Run("the other is busy", func(t *testing.T) {
		w, ks, warm, cold := setUp(t)
		w.Want(now, ks...)
		goesTo(w, warm)
		goesTo(w, cold)
	})
	t.Run("the other does not fit", func(t *testing.T) {
		w, ks, _, cold := setUp(t)
		ks[0].Terms.Needs.Node = cold
		w.Leased(now, record.Ref{9}, cold, ks[1])
		w.Want(now, ks[0])
		w.none("its node is busy")
		w.Ended(now, record.Ref{9}, false)
		goesTo(w, cold)
	})
	t.Run("a pool needs both", func(t *testing.T) {
		w, ks, _, _ := setUp(t)
		s, _ := w.Assemble(now, ks, nil)
		if res, err := w.DecideAll(now, s, w.bids(s), record.Ref{1}); len(res.Awards) != 2 {
			t.Errorf("%d awards: %v, %v", len(res.Awards), s.Err, err)
		}
	})
}
