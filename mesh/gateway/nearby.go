package gateway

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/hashicorp/golang-lru/v2"
	"golang.org/x/time/rate"

	"idlemesh/ledger/record"
	"idlemesh/mesh"
	"idlemesh/mesh/internal/candidate"
	"idlemesh/mesh/internal/latency"
	"idlemesh/mesh/market"
	"idlemesh/mesh/wire"
)

const (
	pingRate    = 2 * latency.Pings // introductions per second and tenant
	pingBurst   = 10 * latency.Pings
	pingTimeout = 2 * time.Second // time limit for a provider's part in an introduction
	maxAvoid    = 1024            // providers that a request may leave out
	// busyNearest is the number of places in a list of nearest providers that busy ones get if free ones could fill it.
	busyNearest = 6
)

// A pingBroker introduces tenants to the providers that they want to ping before they have a lease.
type pingBroker struct {
	g        *Gateway
	endpoint *mesh.Endpoint
	limits   *lru.Cache[record.NodeID, *rate.Limiter] // by tenant
	funded   *lru.Cache[record.NodeID, record.Millis] // time until which a tenant counts as having credits
}

// RegisterPings registers the RPCs with which tenants find the providers that are near them. The endpoint must be the
// one that serves m.
func (g *Gateway) RegisterPings(m *wire.Mux, e *mesh.Endpoint) {
	b := &pingBroker{g: g, endpoint: e}
	b.limits, _ = lru.New[record.NodeID, *rate.Limiter](maxTenants) // New fails only if the size is not positive.
	b.funded, _ = lru.New[record.NodeID, record.Millis](maxTenants)
	wire.HandleStream(m, wire.RTTSamples, g.listSamples)
	wire.Handle(m, wire.Nearest, g.nearest)
	wire.Handle(m, wire.IntroducePing, b.introduce)
}

// nearest ranks the providers that match a job by their estimated round trip to the caller.
func (g *Gateway) nearest(ctx context.Context, c wire.Caller, q wire.NearestRequest) (rep wire.NearestReply, _ error) {
	if len(q.Gateways) > wire.MaxLandmarks || len(q.Avoid) > maxAvoid {
		return rep, wire.Refuse(wire.Invalid, fmt.Sprintf(
			"nearest: a request may list %d gateways and leave out %d providers", wire.MaxLandmarks, maxAvoid))
	}
	if err := g.awaitOffers(ctx); err != nil {
		return rep, err
	}
	var matches []market.Match
	var none *market.NoMatchError
	reserved := g.bookings.heldBy(c.ID, g.now())
	g.market.withBook(func(b *market.Book) {
		held := market.Holding{Reserved: reserved, Owned: b.Owned(g.market.owners.Account(c.ID))}
		matches, none = b.Matches(g.now(), held, q.Terms)
		rep.Ceiling = market.Ceiling(market.Task{Terms: q.Terms}, b.Params())
	})
	if none != nil {
		rep.Err = &wire.Error{Code: wire.NoMatch, Text: none.Error(), Next: none.Next()}
	}
	var ids []record.NodeID
	byID, user := map[record.NodeID]market.Match{}, latency.Samples{}
	for _, m := range matches {
		if !slices.Contains(q.Avoid, m.Node) {
			ids, byID[m.Node] = append(ids, m.Node), m
		}
	}
	for _, s := range q.Gateways {
		user[s.Node] = s.RTT
	}
	var free, busy []wire.NearNode
	for _, e := range g.coordinatesOf(ctx, ids).Rank(user, ids) {
		m := byID[e.Node]
		if n := (wire.NearNode{Node: m.Node, Estimate: e.RTT, Rate: m.Rate, Score: m.Score, Busy: m.Busy}); m.Busy {
			busy = append(busy, n)
		} else {
			free = append(free, n)
		}
	}
	free = free[:min(len(free), wire.MaxNearest-min(len(busy), busyNearest))]
	rep.Nodes = slices.Concat(free, busy[:min(len(busy), wire.MaxNearest-len(free))])
	return rep, nil
}

// coordinatesOf returns the coordinates. It waits for a refresh only if they lack one of the providers.
func (g *Gateway) coordinatesOf(ctx context.Context, ids []record.NodeID) *latency.Map {
	m := g.latency.coordinates.Load()
	if !slices.ContainsFunc(ids, func(id record.NodeID) bool { return !m.Knows(id) }) {
		g.refreshCoordinates(mapTTL)
	} else if done := g.refreshCoordinates(minMapAge); done != nil {
		select {
		case <-done:
		case <-ctx.Done():
		}
	}
	return g.latency.coordinates.Load()
}

// introduce has a provider accept the caller's pings, and measures the gateway's own round trip to that provider.
func (b *pingBroker) introduce(
	ctx context.Context, c wire.Caller, q wire.IntroducePingRequest,
) (wire.PingRoute, error) {
	g := b.g
	g.market.mu.Lock()
	offered := g.market.offers[q.Node].Expires > g.now()
	g.market.mu.Unlock()
	if !offered {
		return wire.PingRoute{Why: "the provider has no advert"}, nil
	}
	if err := b.admit(ctx, c.ID); err != nil {
		return wire.PingRoute{}, err
	}
	ctx, cancel := context.WithTimeout(ctx, pingTimeout)
	defer cancel()
	// The first ping makes the provider connect if it has not, so that its address is known.
	began := time.Now()
	_, connected := g.cfg.RTT(q.Node)
	rtt, err := wire.MeasureRTT(ctx, g.cfg.Open, q.Node)
	if wire.IsUnknownRPC(err) {
		return wire.PingRoute{RTT: time.Since(began), Why: "the provider's release answers no pings"}, nil
	}
	if err == nil && !connected {
		rtt, err = wire.MeasureRTT(ctx, g.cfg.Open, q.Node)
	}
	if err != nil {
		return wire.PingRoute{Why: "the provider does not answer its gateway"}, nil
	}
	return b.exchange(ctx, c, q, rtt), nil
}

// exchange passes the caller's observed address to the provider, and returns the provider's addresses.
func (b *pingBroker) exchange(
	ctx context.Context, c wire.Caller, q wire.IntroducePingRequest, rtt time.Duration,
) wire.PingRoute {
	caller, provider := candidate.PeerAt(c.Addr), candidate.PeerAt(b.endpoint.RemoteAddr(q.Node))
	claims, err := wire.Call(ctx, b.g.cfg.Open, q.Node, wire.AllowPing,
		wire.AllowPingRequest{Tenant: c.ID, Token: q.Token, Observed: caller.Observed(provider)})
	switch {
	case wire.Is(err, wire.Denied):
		return wire.PingRoute{Why: "the provider does not serve this account"}
	case err != nil:
		return wire.PingRoute{RTT: rtt, Why: "the provider accepts no pings now"}
	}
	addrs := append(provider.Observed(caller), provider.Claimed(claims.Addrs, caller)...)
	if len(addrs) == 0 {
		return wire.PingRoute{RTT: rtt, Why: "the provider has no UDP address that you can reach"}
	}
	return wire.PingRoute{RTT: rtt, Addrs: addrs}
}

// admit checks that a tenant has credits, free or in escrow, and is within its rate.
func (b *pingBroker) admit(ctx context.Context, tenant record.NodeID) error {
	now := b.g.now()
	if until, _ := b.funded.Get(tenant); until < now && b.g.jobs.loadOf(tenant).jobs == 0 {
		ctx, cancel := context.WithTimeout(ctx, balanceTimeout)
		defer cancel()
		balance, err := wire.Ask(ctx, b.g.log.keepers, wire.Balance, wire.BalanceRequest{Of: tenant})
		if err != nil {
			return wire.Refuse(wire.Unavailable, "ping: cannot check the account's balance: "+err.Error())
		}
		if balance.Free == 0 {
			return &wire.Error{Code: wire.Funds, Text: "only an account that has credits may ping providers",
				Next: "meshctl ledger balance"}
		}
		b.funded.Add(tenant, now+balanceCacheTTL)
	}
	b.limits.ContainsOrAdd(tenant, rate.NewLimiter(pingRate, pingBurst))
	if limit, ok := b.limits.Get(tenant); !ok || !limit.Allow() {
		return &wire.Error{Code: wire.Unavailable, Text: "ping: this account sends too many pings", Next: "try again"}
	}
	return nil
}

// checkNearby validates the round trips that a tenant lists for a job or a quote.
func (g *Gateway) checkNearby(n *record.Nearby) error {
	if err := n.Check(); err != nil {
		return wire.Refuse(wire.Invalid, err.Error())
	}
	if n != nil && g.level() < record.LevelFailover { // A gateway that adopts the job might not read the list.
		return wire.RefuseNearby()
	}
	return nil
}

// quotedTask returns a task of the job that a quote is for. It waits until the gateway has read the ledger, which holds
// the feature level and the state of the order book.
func (g *Gateway) quotedTask(ctx context.Context, q wire.QuoteRequest) (market.Task, error) {
	if err := g.awaitReady(ctx); err != nil {
		return market.Task{}, err
	}
	return market.Task{Terms: q.Terms, Nearby: q.Nearby}, cmp.Or(g.checkNearby(q.Nearby), g.checkGPUs(q.Terms))
}

// rttForLocked returns the round trip to a provider from where the job wants to be near, or -1 if it is unknown.
func (g *Gateway) rttForLocked(j *job, id record.NodeID) record.Millis {
	if j.body.Nearby != nil {
		return j.body.Nearby.RTT(id)
	}
	return g.rtt(id)
}
