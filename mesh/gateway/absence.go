package gateway

import (
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/gateway/internal/env"
	"idlemesh/mesh/wire"
)

// The machines of a mesh that was shut down start again in any order. A service's provider then holds the only receipt
// for the responses that it has given, and a cut would void that. This file keeps the lease open for it.

// mayRetryStart reports whether a run's provider, which has just failed to respond, is asked again.
func (g *Gateway) mayRetryStart(a *attempt) bool {
	const grace = env.ProviderTimeout - env.ProbeTimeout
	if time.Since(a.lastEvent) > grace && g.awaitsReturn(a) {
		a.lastEvent = time.Now().Add(-grace) // The next try gets ProbeTimeout.
	}
	return time.Since(a.lastEvent) < env.ProviderTimeout
}

// awaitsReturn reports whether a service's provider has been silent since the gateway started, and the tenant would
// gain nothing from the end of its lease. The tenant gains if it has cancelled the job, or has called the service while
// another provider could run it.
func (g *Gateway) awaitsReturn(a *attempt) bool {
	isPlainService := a.Body.Service && !a.Body.Pool && !a.Terms.IsDurable()
	isRestarted := a.logged == leaseRecovered && a.epoch == a.Lease.Value.Epoch
	if !isPlainService || !isRestarted || a.hasResponded || g.env.Level() < record.LevelDelivery {
		return false
	}
	j := a.job
	j.mu.Lock()
	t, isLeased := a.taskLocked()
	// Nobody awaits the end of a job that the gateway has given up, or of one that a program has left behind.
	isCancelled := j.plan.Cancelled() && j.failure.cause == nil && a.Body.Labels[wire.AttendedLabel] == ""
	isWanted := j.served.isWanted
	j.mu.Unlock()
	if !isLeased || t.Since >= g.started || isCancelled {
		return false
	}
	return !isWanted || !g.fleet.HasOtherOffer(j.signed, a.provider())
}
