package fleet

import (
	"context"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/gateway/internal/env"
	"idlemesh/mesh/gateway/internal/envtest"
	"idlemesh/mesh/gateway/internal/follower"
	"idlemesh/mesh/gateway/internal/reservation"
	"idlemesh/mesh/gateway/internal/rtt"
	"idlemesh/mesh/identity"
	"idlemesh/mesh/market"
	"idlemesh/mesh/wire"
)

// A fixture is a service with one tenant. It stands in for the supervisor and the blob store.
type fixture struct {
	*Service
	t      *testing.T
	mesh   *envtest.Mesh
	tenant identity.Key
	count  uint64 // of the ledger's entries
}

const testModule = "module"

func (f *fixture) Demand(record.Ref) (Demand, bool)                { return Demand{}, false }
func (f *fixture) Waiting(func(record.Job) bool, int) []record.Job { return nil }
func (f *fixture) Bytes(record.Ref, int64) ([]byte, error)         { return []byte(testModule), nil }

func newFixture(t *testing.T, changes ...func(*record.Mesh)) *fixture {
	f := &fixture{t: t, tenant: envtest.NewKey(t)}
	f.mesh = envtest.New(t, envtest.Config{Dir: t.TempDir(), Change: func(m *record.Mesh) {
		for _, change := range changes {
			change(m)
		}
	}})
	e := f.mesh.Env
	rtts := rtt.New(e, func() []record.NodeID { return f.Providers() })
	f.Service = New(e, Config{Jobs: f, Blobs: f, Reservations: reservation.New(e, nil, nil), RTTs: rtts})
	t.Cleanup(func() { envtest.Must(t, f.Close()) })
	return f
}

// apply passes the next ledger entry to the service.
func (f *fixture) apply(by record.NodeID, e record.Entry) follower.Entry {
	entry := follower.Entry{Entry: e, Index: f.count, Time: f.env.Now(), By: by}
	f.count++
	f.Apply(entry)
	return entry
}

// A bidder is a provider that bids its advertised ask in an auction, and zero for its owner.
type bidder struct {
	envtest.Peer
	f        *fixture
	advert   record.Advert
	nonce    atomic.Uint64
	released atomic.Int64 // the bids that it was told have lost
}

// newBidder returns a provider with one slot of the reference GPU, which has yet to advertise.
func (f *fixture) newBidder(ask record.Amount) *bidder {
	p := &bidder{Peer: f.mesh.AddPeer(), f: f}
	params := f.env.Params()
	p.advert = record.Advert{
		Ask: ask, Device: record.Device{Model: "gpu", Speed: 1000, VRAM: 8 << 30}, Slots: 1, Free: 1,
		Tiers:   []record.Tier{record.Bronze, record.Silver, record.Gold},
		Windows: []record.Window{{From: f.env.Now(), Until: f.env.Now() + env.Day}},
		Bench:   new(envtest.Sign(f.t, p.Key, record.Bench{Model: "gpu", FLOPS: params.FLOPS, Bandwidth: params.Bandwidth})),
	}
	envtest.Answer(p.Peer, wire.Solicit, p.bid)
	envtest.Answer(p.Peer, wire.Claim, func(q wire.Solicitation) (wire.BidReply, error) { return p.bidAt(0, q) })
	envtest.Answer(p.Peer, wire.Release, func(q wire.ReleaseRequest) (wire.Ack, error) {
		p.released.Add(int64(len(q.Bids)))
		return wire.Ack{}, nil
	})
	return p
}

// provider adds a bidder to the order book.
func (f *fixture) provider(ask record.Amount) *bidder {
	f.t.Helper()
	p := f.newBidder(ask)
	envtest.Must(f.t, p.advertise())
	return p
}

func (p *bidder) nextAdvert() wire.FeatureAdvert {
	p.advert.Seq++
	p.advert.Expires = p.f.env.Now() + 30_000
	return wire.FeatureAdvert{
		Advert: envtest.Sign(p.f.t, p.Key, p.advert), Features: record.FeatureRent | record.FeatureExact,
		Supports: record.LatestLevel,
	}
}

func (p *bidder) send(q wire.FeatureAdvert) error {
	_, err := p.f.advertiseFeatures(p.f.t.Context(), wire.Caller{ID: p.ID()}, q)
	return err
}

func (p *bidder) advertise() error { return p.send(p.nextAdvert()) }

func (p *bidder) bid(q wire.Solicitation) (wire.BidReply, error) { return p.bidAt(p.advert.Ask, q) }

func (p *bidder) bidAt(ask record.Amount, q wire.Solicitation) (rep wire.BidReply, _ error) {
	for range min(q.N, p.advert.Slots) {
		bid, err := record.Sign(p.Key, record.Bid{
			Job: q.Job.Ref(), Device: p.advert.Device, Ask: ask, Window: p.advert.Windows[0],
			Expires: p.f.env.Now() + 2000, Nonce: p.nonce.Add(1),
		})
		if err != nil {
			return rep, err
		}
		rep.Bids = append(rep.Bids, bid)
	}
	return rep, nil
}

// own makes an account the owner of a provider.
func (f *fixture) own(owner record.NodeID, p *bidder) {
	consent := envtest.Sign(f.t, p.Key, record.Owned{Owner: owner})
	f.apply(owner, record.Entry{Kind: record.TypeOwn, Own: &record.Own{Node: &consent}})
}

func (f *fixture) terms() record.Job {
	return record.Job{
		Shards: 1, Tier: record.Bronze, MaxPrice: 500_000, MaxTotal: record.Credit, Expires: f.env.Now() + env.Day,
		Limits: record.Limits{Wall: 60_000},
	}
}

// demand returns the tasks of a job that is a millisecond younger than the last one.
func (f *fixture) demand(tenant identity.Key, tier record.Tier, shards uint32) Demand {
	time.Sleep(time.Millisecond)
	terms := f.terms()
	terms.Tier, terms.Shards = tier, shards
	module := record.Blob{Ref: record.Ref{1}, Size: uint64(len(testModule))}
	d := Demand{Job: envtest.Sign(f.t, tenant, terms), Body: record.Body{Module: module}}
	for shard := range shards {
		d.Tasks = append(d.Tasks, market.Task{
			Job: d.Job.Ref(), Terms: terms, Tenant: tenant.ID(), Shard: shard, Attempt: 1, Since: f.env.Now(),
		})
	}
	return d
}

func (f *fixture) oneTask() Demand { return f.demand(f.tenant, record.Bronze, 1) }

// due returns the open rounds that can start now.
func (f *fixture) due() []*Round {
	ctx, cancel := context.WithTimeout(f.t.Context(), time.Millisecond)
	defer cancel()
	f.Wake()
	return slices.Collect(f.Rounds(ctx))
}

// decide holds a job's rounds, and waits until the losers have been told.
func (f *fixture) decide(d Demand, rounds []*Round) (awards []Award) {
	f.t.Helper()
	for _, r := range rounds {
		envtest.Must(f.t, r.Err)
		f.Solicit(f.t.Context(), r, d.Job, d.Body)
		won, err := f.Decide(r, d.Body, true)
		envtest.Must(f.t, err)
		awards = append(awards, won...)
	}
	synctest.Wait()
	return awards
}

// award queues a task, and requires that a provider wins it.
func (f *fixture) award(d Demand, want *bidder) Award {
	f.t.Helper()
	_, held := f.Place(d)
	awards := f.decide(d, append(held, f.due()...))
	if len(awards) != 1 {
		f.t.Fatalf("got %d awards, want 1", len(awards))
	}
	if bid := awards[0].Lease.Bid; bid.By() != want.ID() {
		f.t.Fatalf("a bid of %d has won, want the provider that asks %d", bid.Value.Ask, want.advert.Ask)
	}
	return awards[0]
}

func (f *fixture) quote(tenant record.NodeID, terms record.Job) wire.QuoteReply {
	f.t.Helper()
	rep, err := f.quotes.quote(f.t.Context(), wire.Caller{ID: tenant}, wire.QuoteRequest{Terms: terms})
	envtest.Must(f.t, err)
	return rep
}

func (f *fixture) listed() []wire.NodeInfo {
	return envtest.Collect(f.t, f.nodes, f.tenant.ID(), wire.NodesRequest{})
}
