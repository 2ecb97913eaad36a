package gateway

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"golang.org/x/time/rate"

	"idlemesh/ledger/record"
	"idlemesh/mesh"
	"idlemesh/mesh/internal/candidate"
	"idlemesh/mesh/wire"
)

// These constants limit what a tenant can ask of the gateway's paths.
const (
	introductionRate  = 8 // introductions and new relays per second and tenant
	introductionBurst = 4 * wire.MaxRoutes
	pathTimeout       = 5 * time.Second // time limit for a provider's reply to either
	usageTTL          = time.Minute     // time after which an idle tenant's limits are forgotten
)

// A rendezvous connects tenants to the providers of their running leases.
type rendezvous struct {
	g        *Gateway
	endpoint *mesh.Endpoint

	mu      sync.Mutex
	tenants map[record.NodeID]*pathUsage
	relays  int
	pruned  time.Time
}

// pathUsage holds one tenant's limits. The mutex of the rendezvous guards relays and used.
type pathUsage struct {
	introductions *rate.Limiter
	bandwidth     *rate.Limiter
	relays        int
	used          time.Time
}

// RegisterPaths registers the RPCs that give tenants direct and relayed paths to providers. The endpoint must be the
// one that serves m.
func (g *Gateway) RegisterPaths(m *wire.Mux, e *mesh.Endpoint) {
	r := &rendezvous{g: g, endpoint: e, tenants: map[record.NodeID]*pathUsage{}}
	e.SetSummoner(g.summon)
	wire.Handle(m, wire.Proxy, g.proxy)
	wire.Handle(m, wire.Routes, g.routes)
	wire.Handle(m, wire.Forward, g.forwardCall)
	wire.Handle(m, wire.Introduce, r.introduce)
	wire.HandleUpgrade(m, wire.Relay, r.relay)
	wire.Handle(m, wire.IntroduceRank, r.introduceRank)
	wire.Handle(m, wire.ForwardToRank, g.forwardToRank)
	wire.Handle(m, wire.Holders, r.holders)
	wire.Handle(m, wire.IntroduceHolder, r.introduceHolder)
}

// routes lists the leases that a tenant may call itself, and adds its report to the job's call statistics. The report
// never counts towards a reservation's latency objective, because the tenant would gain by inflating it.
func (g *Gateway) routes(ctx context.Context, _ wire.Caller, q wire.RoutesRequest) (rep wire.RoutesReply, _ error) {
	if len(q.Samples) > wire.MaxSamples || len(q.Samples) > int(q.Calls) || q.Calls > 0 && len(q.Samples) == 0 {
		return rep, wire.Refuse(wire.Invalid,
			fmt.Sprintf("routes: %d latency samples for %d calls", len(q.Samples), q.Calls))
	}
	j, err := g.find(ctx, q.Job)
	if err != nil {
		return rep, err
	}
	j.mu.Lock()
	for _, us := range q.Samples {
		j.served.add(time.Duration(us) * time.Microsecond)
	}
	j.served.calls += uint64(q.Calls) - uint64(len(q.Samples))
	j.mu.Unlock()
	leases, err := g.serviceLeases(j)
	if rep.Why = g.whyNoRoutes(leases); rep.Why == "" {
		rep.Routes = leases
	}
	return rep, err
}

// serviceLeases returns the running leases of a job, which must be an open service.
func (g *Gateway) serviceLeases(j *job) (list []wire.Route, _ error) {
	j.mu.Lock()
	defer j.mu.Unlock()
	switch {
	case j.endedLocked():
		return nil, wire.Refuse(wire.NotFound, "call: the service has ended")
	case !j.usesLocked(g.log.self):
		return nil, wire.Refuse(wire.Unavailable, wire.NotTheJobsGateway)
	case j.body.Module.Ref == record.Ref{}: // The gateway has just restarted or adopted the job.
		return nil, &wire.Error{Code: wire.Unavailable, Text: "call: the job is not loaded yet", Next: "try again"}
	case !j.body.Service:
		return nil, wire.Refuse(wire.Invalid, "call: the job is not a service")
	}
	for _, l := range j.runningLocked() {
		list = append(list, wire.Route{Lease: l.Ref(), Node: l.Value.Bid.By()})
	}
	return list, nil
}

// whyNoRoutes returns the reason why calls to these leases must pass through the gateway, or "" if there is none.
func (g *Gateway) whyNoRoutes(leases []wire.Route) (why string) {
	switch {
	case len(leases) == 0:
		return "the service has no node yet"
	case len(leases) > wire.MaxRoutes:
		return fmt.Sprintf("the service has more than %d tasks", wire.MaxRoutes)
	case !slices.ContainsFunc(leases, func(l wire.Route) bool { return l.Node != g.cfg.Key.ID() }):
		return "the service runs on the gateway's node"
	}
	g.bookings.forEachActive(g.now(), func(b *booking) {
		if b.Promised.P95 > 0 && slices.ContainsFunc(leases, func(l wire.Route) bool { return l.Node == b.Node }) {
			why = "the gateway measures the latency that the node's reservation promises"
		}
	})
	return why
}

// providerOf returns the provider of a lease. The lease must be a running lease of the given service.
func (g *Gateway) providerOf(ctx context.Context, job, lease record.Ref) (id record.NodeID, running bool, _ error) {
	j, err := g.find(ctx, job)
	if err != nil {
		return id, false, err
	}
	leases, err := g.serviceLeases(j)
	if i := slices.IndexFunc(leases, func(l wire.Route) bool { return l.Lease == lease }); i >= 0 {
		return leases[i].Node, true, nil
	}
	return id, false, err
}

// forwardCall passes on a call whose own path failed. The tenant reports the call, so it is not counted here.
func (g *Gateway) forwardCall(ctx context.Context, _ wire.Caller, q wire.InvokeRequest) (wire.InvokeReply, error) {
	provider, running, err := g.providerOf(ctx, q.Job, q.Lease)
	if !running {
		return wire.InvokeReply{Outcome: wire.CallUnknown}, err
	}
	return wire.Call(ctx, g.cfg.Open, provider, wire.Invoke, q)
}

// admit checks that a tenant may be connected to the provider of a lease now, and returns that provider.
func (r *rendezvous) admit(
	ctx context.Context, tenant record.NodeID, job, lease record.Ref,
) (record.NodeID, *pathUsage, error) {
	provider, running, err := r.g.providerOf(ctx, job, lease)
	if err == nil && !running {
		err = wire.Refuse(wire.NotFound, "the job has no such running lease")
	}
	if err != nil {
		return provider, nil, err
	}
	u := r.usageOf(tenant)
	if !u.introductions.Allow() {
		return provider, nil, &wire.Error{Code: wire.Unavailable, Text: "too many new paths", Next: "try again"}
	}
	return provider, u, nil
}

func (r *rendezvous) usageOf(tenant record.NodeID) *pathUsage {
	r.mu.Lock()
	defer r.mu.Unlock()
	now := time.Now()
	if now.Sub(r.pruned) > usageTTL {
		r.pruned = now
		for id, u := range r.tenants {
			if u.relays == 0 && now.Sub(u.used) > usageTTL {
				delete(r.tenants, id)
			}
		}
	}
	u := r.tenants[tenant]
	if u == nil {
		u = &pathUsage{
			introductions: rate.NewLimiter(introductionRate, introductionBurst),
			bandwidth:     rate.NewLimiter(relayRate, relayBurst),
		}
		r.tenants[tenant] = u
	}
	u.used = now
	return u
}

// introduce exchanges the candidate addresses of a tenant and a provider, and has the provider punch its NAT.
func (r *rendezvous) introduce(ctx context.Context, c wire.Caller, q wire.IntroduceRequest) (wire.Candidates, error) {
	id, _, err := r.admit(ctx, c.ID, q.Job, q.Lease)
	if err != nil {
		return wire.Candidates{}, err
	}
	ctx, cancel := context.WithTimeout(ctx, pathTimeout)
	defer cancel()
	return r.exchange(ctx, c, id, q, nil)
}

// exchange passes candidate addresses between the caller and the provider id. See wire.PunchRequest for hub.
func (r *rendezvous) exchange(
	ctx context.Context, c wire.Caller, id record.NodeID, q wire.IntroduceRequest, hub *record.NodeID,
) (wire.Candidates, error) {
	caller, provider := candidate.PeerAt(c.Addr), candidate.PeerAt(r.endpoint.RemoteAddr(id))
	claims, err := wire.Call(ctx, r.g.cfg.Open, id, wire.Punch, wire.PunchRequest{
		Lease: q.Lease, Token: q.Token, Hub: hub,
		Observed: caller.Observed(provider), Claimed: caller.Claimed(q.Addrs, provider),
	})
	return wire.Candidates{Addrs: append(provider.Observed(caller), provider.Claimed(claims.Addrs, caller)...)}, err
}
