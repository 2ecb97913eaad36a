package direct

import (
	"context"
	"maps"
	"sync"
	"time"

	"golang.org/x/time/rate"

	"idlemesh/ledger/record"
	"idlemesh/mesh/internal/candidate"
	"idlemesh/mesh/wire"
)

// These constants limit the pings of all tenants together, and therefore also the size of a pingTable.
const (
	pingRate  = 16 // introductions per second
	pingBurst = 64
	pingTTL   = 10 * time.Second // time for which an introduction is valid
)

// A pingTable holds the tenants that may measure their round trip to this node. No other RPC consults it.
type pingTable struct {
	node          Node
	cfg           Config
	introductions *rate.Limiter

	mu      sync.Mutex
	tenants map[record.NodeID]pingGrant
}

type pingGrant struct {
	left  int
	until time.Time
}

// RegisterPings registers the RPCs with which tenants ping the provider before they have a lease.
func RegisterPings(m *wire.Mux, node Node, c Config) {
	t := &pingTable{
		node: node, cfg: c, introductions: rate.NewLimiter(pingRate, pingBurst), tenants: map[record.NodeID]pingGrant{},
	}
	wire.Handle(m, wire.AllowPing, t.allow)
	wire.Handle(m, wire.Ping, t.ping)
}

// allow grants a tenant some pings, and returns this node's addresses. It punches only the address that the gateway
// observed, so a tenant without a lease cannot aim packets at a third party.
func (t *pingTable) allow(ctx context.Context, c wire.Caller, q wire.AllowPingRequest) (wire.Candidates, error) {
	if !t.node.Serves(ctx, q.Tenant) {
		return wire.Candidates{}, wire.Refuse(wire.Denied, "the provider does not serve this account")
	}
	if !t.introductions.Allow() {
		return wire.Candidates{}, wire.Refuse(wire.Unavailable, "the provider gets too many pings")
	}
	t.grant(q.Tenant, time.Now())
	targets := observedTarget(q.Observed, candidate.PeerAt(c.Addr).Seen.Addr().IsLoopback())
	t.node.Go(func(ctx context.Context) { t.cfg.Endpoint.Punch(ctx, q.Token, targets) })
	return wire.Candidates{Addrs: t.cfg.Endpoint.Candidates()}, nil
}

// grant adds to the tenant's pings, because several of its commands may measure at once.
func (t *pingTable) grant(tenant record.NodeID, now time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	maps.DeleteFunc(t.tenants, func(_ record.NodeID, g pingGrant) bool { return now.After(g.until) })
	t.tenants[tenant] = pingGrant{min(t.tenants[tenant].left+wire.PingsEach, pingBurst), now.Add(pingTTL)}
}

func (t *pingTable) ping(_ context.Context, c wire.Caller, q wire.Echo) (wire.Echo, error) {
	if c.Roles&wire.Gateway != 0 {
		return q, nil
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	g := t.tenants[c.ID]
	if g.left == 0 || time.Now().After(g.until) {
		return wire.Echo{}, wire.Refuse(wire.Denied, "ping: ask a gateway for an introduction first")
	}
	g.left--
	t.tenants[c.ID] = g
	return q, nil
}
