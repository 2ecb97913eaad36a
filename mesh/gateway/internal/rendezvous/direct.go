package rendezvous

import (
	"context"
	"fmt"
	"slices"
	"time"

	"golang.org/x/time/rate"

	"idlemesh/ledger/record"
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

// pathUsage holds one tenant's limits. The service's lock guards relays and used.
type pathUsage struct {
	introductions *rate.Limiter
	bandwidth     *rate.Limiter
	relays        int
	used          time.Time
}

// routes lists the leases that a tenant may call itself, and adds its report to the job's call statistics. The report
// never counts towards a reservation's latency objective, because the tenant would gain by inflating it.
func (r *Service) routes(ctx context.Context, _ wire.Caller, q wire.RoutesRequest) (rep wire.RoutesReply, _ error) {
	if len(q.Samples) > wire.MaxSamples || len(q.Samples) > int(q.Calls) || q.Calls > 0 && len(q.Samples) == 0 {
		return rep, wire.Refuse(wire.Invalid,
			fmt.Sprintf("routes: %d latency samples for %d calls", len(q.Samples), q.Calls))
	}
	if err := r.jobs.CountCalls(ctx, q); err != nil {
		return rep, err
	}
	leases, err := r.jobs.ServiceLeases(ctx, q.Job)
	if rep.Why = r.whyNoRoutes(leases); rep.Why == "" {
		rep.Routes = leases
	}
	return rep, err
}

// whyNoRoutes returns the reason why calls to these leases must pass through the gateway, or "" if there is none.
func (r *Service) whyNoRoutes(leases []wire.Route) string {
	switch {
	case len(leases) == 0:
		return "the service has no node yet"
	case len(leases) > wire.MaxRoutes:
		return fmt.Sprintf("the service has more than %d tasks", wire.MaxRoutes)
	case !slices.ContainsFunc(leases, func(l wire.Route) bool { return l.Node != r.env.ID }):
		return "the service runs on the gateway's node"
	case slices.ContainsFunc(leases, func(l wire.Route) bool { return r.reservations.PromisesLatency(l.Node) }):
		return "the gateway measures the latency that the node's reservation promises"
	}
	return ""
}

// providerOf returns the provider of a lease. The lease must be a running lease of the given service.
func (r *Service) providerOf(ctx context.Context, job, lease record.Ref) (id record.NodeID, running bool, _ error) {
	leases, err := r.jobs.ServiceLeases(ctx, job)
	if i := slices.IndexFunc(leases, func(l wire.Route) bool { return l.Lease == lease }); i >= 0 {
		return leases[i].Node, true, nil
	}
	return id, false, err
}

// forwardCall passes on a call whose own path failed. The tenant reports the call, so it is not counted here.
func (r *Service) forwardCall(ctx context.Context, _ wire.Caller, q wire.InvokeRequest) (wire.InvokeReply, error) {
	provider, running, err := r.providerOf(ctx, q.Job, q.Lease)
	if !running {
		return wire.InvokeReply{Outcome: wire.CallUnknown}, err
	}
	return wire.Call(ctx, r.env.Open, provider, wire.Invoke, q)
}

// admit checks that a tenant may be connected to the provider of a lease now, and returns that provider.
func (r *Service) admit(
	ctx context.Context, tenant record.NodeID, job, lease record.Ref,
) (record.NodeID, *pathUsage, error) {
	provider, running, err := r.providerOf(ctx, job, lease)
	if err == nil && !running {
		err = wire.Refuse(wire.NotFound, "the job has no such running lease")
	}
	if err != nil {
		return provider, nil, err
	}
	u, err := r.admitPath(tenant)
	return provider, u, err
}

// admitPath counts a new path against the caller's rate limit.
func (r *Service) admitPath(caller record.NodeID) (*pathUsage, error) {
	u := r.usageOf(caller)
	if !u.introductions.Allow() {
		return nil, &wire.Error{Code: wire.Unavailable, Text: "too many new paths", Next: "try again"}
	}
	return u, nil
}

func (r *Service) usageOf(tenant record.NodeID) *pathUsage {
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
func (r *Service) introduce(ctx context.Context, c wire.Caller, q wire.IntroduceRequest) (wire.Candidates, error) {
	id, _, err := r.admit(ctx, c.ID, q.Job, q.Lease)
	if err != nil {
		return wire.Candidates{}, err
	}
	ctx, cancel := context.WithTimeout(ctx, pathTimeout)
	defer cancel()
	return r.exchange(ctx, c, id, q, nil)
}

// exchange passes candidate addresses between the caller and the provider id. See wire.PunchRequest for hub.
func (r *Service) exchange(
	ctx context.Context, c wire.Caller, id record.NodeID, q wire.IntroduceRequest, hub *record.NodeID,
) (wire.Candidates, error) {
	caller, provider := candidate.PeerAt(c.Addr), candidate.PeerAt(r.endpoint.RemoteAddr(id))
	claims, err := wire.Call(ctx, r.env.Open, id, wire.Punch, wire.PunchRequest{
		Lease: q.Lease, Token: q.Token, Hub: hub,
		Observed: caller.Observed(provider), Claimed: caller.Claimed(q.Addrs, provider),
	})
	return wire.Candidates{Addrs: append(provider.Observed(caller), provider.Claimed(claims.Addrs, caller)...)}, err
}
