package market

import (
	"errors"
	"math/rand/v2"
	"slices"
	"testing"

	"idlemesh/ledger/record"
)

const now record.Millis = 1_800_000_000_000

func id(n int) record.NodeID { return record.NodeID{byte(n), byte(n >> 8), 1} }

// The good helper returns a candidate node that is eligible for the default test task.
func good(n int) Candidate {
	return Candidate{ID: id(n), RTT: 1, Standing: Reputation{Good: 50 * ppm}, Age: 4 * 3_600_000,
		Advert: record.Advert{Expires: now + 30_000, Ask: 200_000, Region: "eu-de", Slots: 1, Free: 1,
			Device:  record.Device{Model: "NVIDIA GeForce RTX 4090", VRAM: 24 << 30, Speed: 1000},
			Windows: []record.Window{{From: now - 1000, Until: now + 3_600_000}}, Tiers: []record.Tier{record.Bronze}}}
}

func task() Task {
	return Task{Job: record.Ref{7}, Since: now, Terms: record.Job{Shards: 1, Tier: record.Bronze, MaxPrice: 500_000,
		MaxTotal: record.Credit, Expires: now + 600_000}}
}

func tasks(k int) []Task {
	t := task()
	t.Terms.Shards, t.Terms.MaxTotal = uint32(k), record.Amount(k)*record.Credit
	ts := slices.Repeat([]Task{t}, k)
	for i := range ts {
		ts[i].Shard = uint32(i)
	}
	return ts
}

// The market helper returns a function that looks up candidates by ID. It also returns one bid per candidate, at the
// candidate's advertised price.
func market(cs ...Candidate) (func(record.NodeID) Candidate, []Bid) {
	known := map[record.NodeID]Candidate{}
	var bids []Bid
	for _, c := range cs {
		known[c.ID] = c
		bids = append(bids, bid(c, c.Advert.Ask))
	}
	return func(id record.NodeID) Candidate { return known[id] }, bids
}

func bid(c Candidate, ask record.Amount) Bid {
	return Bid{By: c.ID, Job: record.Ref{7}, Device: c.Advert.Device, Ask: ask,
		Window: record.Window{From: now, Until: now + 3_600_000}, Expires: now + 2000}
}

func asking(n int, ask record.Amount) Candidate {
	c := good(n)
	c.Advert.Ask = ask
	return c
}

func TestDecide(t *testing.T) {
	q := penalty(new(task()), new(good(1)), 500_000)
	with := func(c Candidate, change func(*Candidate)) Candidate { change(&c); return c }
	for name, tc := range map[string]struct {
		k      int
		nodes  []Candidate
		beacon record.Ref
		want   []int           // winning nodes
		rates  []record.Amount // rates paid to the winners
		wins   record.Amount   // WinsAt of the first loser
		why    Reason
		err    error
	}{
		"a lone bidder is paid the ceiling minus its penalty": {
			k: 1, nodes: []Candidate{asking(1, 100_000)}, want: []int{1}, rates: []record.Amount{500_000 - q},
		},
		"the cheapest bid is paid the second price": {k: 1, nodes: []Candidate{asking(1, 300_000), asking(2, 100_000)},
			want: []int{2}, rates: []record.Amount{300_000}, wins: 99_999},
		"with k tasks the first losing bid sets the price": {k: 2,
			nodes: []Candidate{asking(1, 100_000), asking(2, 150_000), asking(3, 250_000)},
			want:  []int{1, 2}, rates: []record.Amount{250_000, 250_000}, wins: 149_999},
		"fewer bids than tasks": {
			k: 3, nodes: []Candidate{asking(1, 100_000)}, want: []int{1}, rates: []record.Amount{500_000 - q},
		},
		"an owner's two nodes do not set each other's price": {k: 1, nodes: []Candidate{
			with(asking(1, 100_000), func(c *Candidate) { c.Owner = id(9) }),
			with(asking(2, 120_000), func(c *Candidate) { c.Owner = id(9) })},
			want: []int{1}, rates: []record.Amount{500_000 - q}, wins: 100_000},
		"a slow device is paid by work": {k: 1, nodes: []Candidate{
			with(asking(1, 50_000), func(c *Candidate) { c.Advert.Device.Speed = 250 }), asking(2, 250_000)},
			want: []int{1}, rates: []record.Amount{
				250_000 - (penalty(new(task()), new(with(good(1), func(c *Candidate) { c.Advert.Device.Speed = 250 })),
					500_000) - q),
			},
			wins: 200_000 + penalty(new(task()), new(with(good(1), func(c *Candidate) { c.Advert.Device.Speed = 250 })),
				500_000) - q},
		"score above the ceiling": {k: 1, nodes: []Candidate{asking(1, 500_000)}, why: TooExpensive, wins: 500_000 - q},
		"a tie goes to the node with the oldest last lease": {k: 1, nodes: []Candidate{
			with(asking(1, 100_000), func(c *Candidate) { c.Standing.Filled = 9 }),
			with(asking(2, 100_000), func(c *Candidate) { c.Standing.Filled = 5 })},
			want: []int{2}, rates: []record.Amount{100_000}, wins: 99_999},
		"a tie needs a beacon": {
			k: 1, nodes: []Candidate{asking(1, 100_000), asking(2, 100_000)}, err: ErrTie,
		},
		"a tie among winners needs no beacon": {
			k: 2, nodes: []Candidate{asking(1, 100_000), asking(2, 100_000)}, want: []int{1, 2},
			rates: []record.Amount{500_000 - q, 500_000 - q},
		},
		"a beacon breaks a tie": {
			k: 1, nodes: []Candidate{asking(1, 100_000), asking(2, 100_000)}, beacon: record.Ref{1}, want: []int{2},
			rates: []record.Amount{100_000}, wins: 99_999,
		},
		"another beacon picks the other node": {
			k: 1, nodes: []Candidate{asking(1, 100_000), asking(2, 100_000)}, beacon: record.Ref{3}, want: []int{1},
			rates: []record.Amount{100_000}, wins: 99_999,
		},
		"zero asks give a zero rate": {
			k: 1, nodes: []Candidate{asking(1, 0), asking(2, 0)}, beacon: record.Ref{1}, want: []int{2},
			rates: []record.Amount{0},
		},
	} {
		t.Run(name, func(t *testing.T) {
			of, bids := market(tc.nodes...)
			res, err := Decide(tasks(tc.k), bids, of, tc.beacon, record.DefaultParams())
			if !errors.Is(err, tc.err) {
				t.Fatalf("Decide: %v, want %v", err, tc.err)
			}
			var got []record.NodeID
			var rates []record.Amount
			for i, a := range res.Awards {
				got, rates = append(got, a.Bid.By), append(rates, a.Rate)
				if a.Task.Shard != uint32(i) {
					t.Errorf("award %d is of shard %d", i, a.Task.Shard)
				}
			}
			var want []record.NodeID
			for _, n := range tc.want {
				want = append(want, id(n))
			}
			slices.SortFunc(got, func(a, b record.NodeID) int {
				return int(a[0]) - int(b[0])
			})
			if !slices.Equal(got, want) || !slices.Equal(rates, tc.rates) {
				t.Errorf("winners %v at %v, want %v at %v", got, rates, want, tc.rates)
			}
			if err == nil && len(res.Awards)+len(res.Unplaced) != tc.k {
				t.Errorf("%d awards and %d unplaced of %d tasks", len(res.Awards), len(res.Unplaced), tc.k)
			}
			if len(res.Lost) > 0 && (res.Lost[0].WinsAt != tc.wins || res.Lost[0].Why != tc.why) {
				t.Errorf("first loser %+v, want WinsAt %v, %v", res.Lost[0], tc.wins, tc.why)
			}
		})
	}
}

func TestDecideRefusesBids(t *testing.T) {
	c := asking(1, 100_000)
	of, _ := market(c)
	for name, change := range map[string]func(*Bid){
		"above its advert":     func(b *Bid) { b.Ask++ },
		"another device":       func(b *Bid) { b.Device.Speed++ },
		"another job":          func(b *Bid) { b.Job[0]++ },
		"of an unknown node":   func(b *Bid) { b.By[0]++ },
		"a sum that overflows": func(b *Bid) { b.Ask = 1<<64 - 1 },
	} {
		t.Run(name, func(t *testing.T) {
			b := bid(c, c.Advert.Ask)
			change(&b)
			res, err := Decide(tasks(1), []Bid{b}, of, record.Ref{}, record.DefaultParams())
			if err != nil || len(res.Awards) != 0 || len(res.Lost) != 1 || res.Lost[0].Why != OtherOffer {
				t.Errorf("Decide = %+v, %v; want the bid lost as %v", res, err, OtherOffer)
			}
		})
	}
	b := bid(c, 1000)
	if res, _ := Decide(tasks(2), []Bid{b, b}, of, record.Ref{}, record.DefaultParams()); len(res.Awards) != 1 {
		t.Errorf("one bid sent twice has %d awards", len(res.Awards))
	}
	mixed := tasks(2)
	mixed[1].Work = 1
	if _, err := Decide(mixed, nil, of, record.Ref{}, record.DefaultParams()); !errors.Is(err, ErrMixed) {
		t.Errorf("unequal work: %v, want ErrMixed", err)
	}
}

// TestWinsAtIsExactThreshold checks that a losing bid wins when it asks WinsAt, and loses when it asks one µcredit
// more.
func TestWinsAtIsExactThreshold(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	for range 2000 {
		cs, k := randomNodes(r), 1+r.IntN(3)
		of, bids := market(cs...)
		res, err := Decide(tasks(k), bids, of, record.Ref{1}, record.DefaultParams())
		if err != nil {
			t.Fatal(err)
		}
		for _, l := range res.Lost {
			if l.WinsAt == 0 {
				continue
			}
			for _, d := range []record.Amount{0, 1} {
				again := slices.Clone(bids)
				i := slices.IndexFunc(again, func(b Bid) bool { return b.By == l.ID })
				again[i].Ask = l.WinsAt + d
				res, err := Decide(tasks(k), again, of, record.Ref{1}, record.DefaultParams())
				won := slices.ContainsFunc(res.Awards, func(a Award) bool { return a.Bid.By == l.ID })
				if err != nil || won != (d == 0) {
					t.Fatalf("loser %v asking %v (told %v): won %v, %v", l.ID[0], again[i].Ask, l.WinsAt, won, err)
				}
			}
		}
	}
}

// randomNodes returns up to 18 nodes of up to 6 owners. It uses few distinct values, so that ties occur.
func randomNodes(r *rand.Rand) (cs []Candidate) {
	for owner := range 1 + r.IntN(6) {
		for range 1 + r.IntN(3) {
			c := asking(len(cs)+1, record.Amount(r.IntN(500)*1000+r.IntN(3)))
			c.Owner = id(200 + owner)
			c.Advert.Device.Speed = []uint32{1000, 1000, 730, 3001}[r.IntN(4)]
			c.Standing = Reputation{Good: uint64(r.IntN(3)) * 20 * ppm, Filled: record.Millis(r.IntN(2))}
			c.RTT = record.Millis(r.IntN(3) * 40)
			cs = append(cs, c)
		}
	}
	return cs
}

// The profit helper returns one owner's profit in µcredits per hour of work: the rates paid to the owner's nodes
// minus their true costs. The map gives the true cost of each of those nodes.
func profit(res Result, mine map[record.NodeID]record.Amount) (sum int64) {
	for _, a := range res.Awards {
		if cost, ok := mine[a.Bid.By]; ok {
			sum += int64(a.Rate) - int64(a.Bid.Device.Rate(cost))
		}
	}
	return sum
}

func decide(t *testing.T, ts []Task, bids []Bid, of func(record.NodeID) Candidate, beacon record.Ref) Result {
	t.Helper()
	res, err := Decide(ts, bids, of, beacon, record.DefaultParams())
	if err != nil {
		t.Fatal(err)
	}
	return res
}
