package gateway

import (
	"time"

	"idlemesh/mesh/gateway/internal/env"
	"idlemesh/mesh/wire"
)

// When a whole mesh is shut down, its machines may restart in any order. If the gateway comes back first, it would cut
// the lease of a service whose provider is still down. That provider holds the only receipt for the responses that it
// has given, and would lose its pay. This file keeps such a lease open until the provider returns.

// mayRetryStart reports whether a run's provider, which has just failed to respond, is asked again.
func (g *Gateway) mayRetryStart(a *attempt) bool {
	const grace = env.ProviderTimeout - env.ProbeTimeout
	if time.Since(a.lastEvent) > grace && g.awaitsReturn(a) {
		a.lastEvent = time.Now().Add(-grace) // The next try gets ProbeTimeout.
	}
	return time.Since(a.lastEvent) < env.ProviderTimeout
}

// awaitsReturn reports whether to keep waiting for a service's provider that has been silent since the gateway
// restarted. The gateway waits unless ending the lease would help the tenant. It helps a tenant who has cancelled the
// job, or has called the service while another provider could run it.
func (g *Gateway) awaitsReturn(a *attempt) bool {
	isPlainService := a.Body.Service && !a.Body.Pool && !a.Terms.IsDurable()
	isRestarted := a.logged == leaseRecovered && a.epoch == a.Lease.Value.Epoch
	if !isPlainService || !isRestarted || a.hasResponded {
		return false
	}
	j := a.job
	j.mu.Lock()
	t, isLeased := a.taskLocked()
	// A cancellation counts only if the tenant waits for it. That excludes a job that the gateway itself has failed,
	// and one that is cancelled automatically when its client goes away.
	isCancelled := j.plan.Cancelled() && j.failure.cause == nil && a.Body.Labels[wire.AttendedLabel] == ""
	isWanted := j.served.isWanted
	j.mu.Unlock()
	if !isLeased || t.Since >= g.started || isCancelled {
		return false
	}
	return !isWanted || !g.fleet.HasOtherOffer(j.signed, a.provider())
}
