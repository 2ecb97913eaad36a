package fleet

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/gateway/internal/envtest"
	"idlemesh/mesh/market"
	"idlemesh/mesh/market/auction"
	"idlemesh/mesh/market/workload"
	"idlemesh/mesh/wire"
)

func TestCheapestBidWinsAtTheSecondPriceAndIsRecorded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		third, first, second := f.provider(300_000), f.provider(100_000), f.provider(200_000)
		d := f.oneTask()
		if rate := f.award(d, first).Lease.Rate; rate != 200_000 {
			t.Errorf("the rate is %d, want the second ask", rate)
		}
		if first.released.Load() != 0 || second.released.Load() != 1 || third.released.Load() != 1 {
			t.Error("not exactly the losing bids were released")
		}
		q := wire.AuctionsRequest{Job: d.Job.Ref(), Window: record.Window{From: d.Tasks[0].Since}}
		records := envtest.Collect(t, f.listAuctions, f.tenant.ID(), q)
		if len(records) != 1 {
			t.Fatalf("got %d records, want 1", len(records))
		}
		r, err := record.Open[auction.Record](records[0].Record)
		if err != nil || r.By() != f.env.ID || len(r.Value.Round.Bids) != 3 || r.Value.Census == nil {
			t.Errorf("got %+v, %v; want the gateway's record of three bids and a census", r.Value, err)
		}
	})
}

func TestUnusableBidLosesToAHigherOne(t *testing.T) {
	for name, spoil := range map[string]func(*bidder, *wire.BidReply, record.Bid){
		"late": func(*bidder, *wire.BidReply, record.Bid) { time.Sleep(BidTimeout + time.Millisecond) },
		"for another job": func(p *bidder, rep *wire.BidReply, b record.Bid) {
			b.Job = record.Ref{1}
			rep.Bids[0] = envtest.Sign(p.f.t, p.Key, b)
		},
		"above the advert": func(p *bidder, rep *wire.BidReply, b record.Bid) {
			b.Ask++
			rep.Bids[0] = envtest.Sign(p.f.t, p.Key, b)
		},
		"signed by another": func(p *bidder, rep *wire.BidReply, b record.Bid) {
			rep.Bids[0] = envtest.Sign(p.f.t, p.f.tenant, b)
		},
		"with rules against the module": func(_ *bidder, rep *wire.BidReply, _ record.Bid) {
			hash := workload.Identify([]byte(testModule)).Hash
			rep.Rules = &workload.Rules{Deny: workload.List{Modules: []record.ModuleHash{hash}}}
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := newFixture(t)
				cheap, honest := f.provider(100_000), f.provider(200_000)
				envtest.Answer(cheap.Peer, wire.Solicit, func(q wire.Solicitation) (wire.BidReply, error) {
					rep, err := cheap.bid(q)
					spoil(cheap, &rep, rep.Bids[0].Value)
					return rep, err
				})
				f.award(f.oneTask(), honest)
			})
		})
	}
}

func TestTieIsBrokenByABeacon(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		envtest.Answer(f.mesh.Keeper, wire.Head, func(wire.HeadRequest) (wire.HeadReply, error) {
			return wire.HeadReply{Root: record.Ref{1}}, nil
		})
		f.provider(100_000)
		f.provider(100_000)
		d := f.oneTask()
		f.Place(d)
		r := f.due()[0]
		f.Solicit(t.Context(), r, d.Job, d.Body)
		if _, err := f.Decide(r, d.Body, false); !errors.Is(err, market.ErrTie) {
			t.Fatalf("got %v, want a tie", err)
		}
		envtest.Must(t, f.BreakTie(t.Context(), r))
		awards, err := f.Decide(r, d.Body, false)
		if err != nil || len(awards) != 1 || awards[0].Lease.Beacon == (record.Ref{}) {
			t.Errorf("got %+v, %v; want one lease that names the beacon", awards, err)
		}
	})
}

func TestOwnNodeIsFreeForItsOwner(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t, func(m *record.Mesh) { m.Params.Rent.Bronze = 100_000 })
		own, other := f.provider(100_000), f.provider(300_000)
		f.own(f.tenant.ID(), own)
		if f.quote(f.tenant.ID(), f.terms()).Low != 0 || f.quote(record.NodeID{1}, f.terms()).Low == 0 {
			t.Error("the node is not quoted as free to exactly its owner")
		}
		if l := f.award(f.oneTask(), own).Lease; l.Rate != 0 || l.Rent != 0 {
			t.Errorf("the owner pays the rate %d and the rent %d", l.Rate, l.Rent)
		}
		waiting := f.oneTask()
		waiting.Body.Overflow = -1
		if _, rounds := f.Place(waiting); len(rounds)+len(f.due()) != 0 {
			t.Error("a job that never overflows does not wait for its busy node")
		}
		if l := f.award(f.demand(envtest.NewKey(t), record.Bronze, 1), other).Lease; l.Rent != 100_000 {
			t.Errorf("another tenant pays the rent %d, want that of the whole device", l.Rent)
		}
	})
}

func TestPoolWinsAllItsNodesOrNone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		f.provider(100_000)
		d := f.demand(f.tenant, record.Bronze, 2)
		if rounds := f.Assemble(d); len(rounds) != 0 && rounds[0].Err == nil {
			t.Fatal("a pool of two is auctioned to one node")
		}
		f.mesh.Disconnect(f.provider(200_000).ID())
		if awards := f.decide(d, f.Assemble(d)); len(awards) != 0 {
			t.Fatalf("%d of two tasks were awarded although a node is silent", len(awards))
		}
		time.Sleep(time.Minute)
		f.provider(100_000)
		f.provider(300_000)
		awards := f.decide(d, f.Assemble(d))
		if len(awards) != 2 || awards[0].Lease.Bid.By() == awards[1].Lease.Bid.By() {
			t.Errorf("got %d awards, want two for different nodes", len(awards))
		}
	})
}
