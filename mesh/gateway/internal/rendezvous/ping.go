package rendezvous

import (
	"context"
	"time"

	"golang.org/x/time/rate"

	"idlemesh/ledger/record"
	"idlemesh/mesh/gateway/internal/env"
	"idlemesh/mesh/internal/candidate"
	"idlemesh/mesh/internal/latency"
	"idlemesh/mesh/wire"
)

const (
	pingRate    = 2 * latency.Pings // introductions per second and tenant
	pingBurst   = 10 * latency.Pings
	pingTimeout = 2 * time.Second // time limit for a provider's part in an introduction
)

// introducePing has a provider accept the caller's pings, and measures the gateway's own round trip to that provider.
func (r *Service) introducePing(
	ctx context.Context, c wire.Caller, q wire.IntroducePingRequest,
) (wire.PingRoute, error) {
	if !r.providers.HasAdvert(q.Node) {
		return wire.PingRoute{Why: "the provider has no advert"}, nil
	}
	if err := r.admitPing(ctx, c.ID); err != nil {
		return wire.PingRoute{}, err
	}
	ctx, cancel := context.WithTimeout(ctx, pingTimeout)
	defer cancel()
	// The first ping makes the provider connect if it has not, so that its address is known.
	_, connected := r.env.RTT(q.Node)
	rtt, err := wire.MeasureRTT(ctx, r.env.Open, q.Node)
	if err == nil && !connected {
		rtt, err = wire.MeasureRTT(ctx, r.env.Open, q.Node)
	}
	if err != nil {
		return wire.PingRoute{Why: "the provider does not answer its gateway"}, nil
	}
	return r.allowPing(ctx, c, q, rtt), nil
}

// allowPing passes the caller's observed address to the provider, and returns the provider's addresses.
func (r *Service) allowPing(
	ctx context.Context, c wire.Caller, q wire.IntroducePingRequest, rtt time.Duration,
) wire.PingRoute {
	caller, provider := candidate.PeerAt(c.Addr), candidate.PeerAt(r.endpoint.RemoteAddr(q.Node))
	claims, err := wire.Call(ctx, r.env.Open, q.Node, wire.AllowPing,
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

// admitPing checks that a tenant has a job or could submit one, and is within its rate.
func (r *Service) admitPing(ctx context.Context, tenant record.NodeID) error {
	now := r.env.Now()
	if until, _ := r.funded.Get(tenant); until < now && !r.jobs.HasJobs(tenant) {
		ok, err := r.env.MaySubmit(ctx, tenant)
		if err != nil {
			return wire.Refuse(wire.Unavailable, "ping: cannot check the account: "+err.Error())
		}
		if !ok {
			return wire.RefuseTenant(r.env.MeshFile.Params, "ping providers")
		}
		r.funded.Add(tenant, now+env.BalanceCacheTTL)
	}
	r.pingLimits.ContainsOrAdd(tenant, rate.NewLimiter(pingRate, pingBurst))
	if limit, ok := r.pingLimits.Get(tenant); !ok || !limit.Allow() {
		return &wire.Error{Code: wire.Unavailable, Text: "ping: this account sends too many pings", Next: "try again"}
	}
	return nil
}
