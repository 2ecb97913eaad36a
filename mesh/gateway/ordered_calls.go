package gateway

import (
	"context"
	"io"
	"time"

	"idlemesh/mesh/internal/delivery"
	"idlemesh/mesh/wire"
)

// This file forwards the calls of a durable service, and wakes one that sleeps. A caller sends a call again after an
// Unavailable error.

// routeCall returns the route to a durable service. If the service sleeps, it wakes it and fails.
func (g *Gateway) routeCall(j *job) (wire.Route, error) {
	routes, err := g.serviceLeases(j)
	if err != nil {
		return wire.Route{}, err
	}
	if len(routes) > 0 {
		return routes[0], nil
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	if !j.state.supervised() {
		return wire.Route{}, wire.Refuse(wire.Unavailable, wire.NotTheJobsGateway)
	}
	if j.isAsleepLocked() && !j.plan.HasOverslept(g.env.Now()) {
		j.plan.Wake(g.env.Now())
		g.scheduleLocked(j)
		g.fleet.Wake()
	}
	return wire.Route{}, &wire.Error{Code: wire.Unavailable, Text: "call: the service has no node now", Next: "try again"}
}

// callInOrder handles the CallInOrder RPC.
func (g *Gateway) callInOrder(
	ctx context.Context, _ wire.Caller, q wire.OrderedCall,
) (none wire.OrderedReply, _ error) {
	j, err := g.find(ctx, q.Job)
	if err != nil {
		return none, err
	}
	if !j.signed.Value.IsDurable() {
		return none, wire.Refuse(wire.Invalid, "call: the service is not durable")
	}
	if q.Number == 0 {
		if rep, isAnswered, err := g.answerWithoutProvider(j); isAnswered {
			return rep, err
		}
	}
	route, err := g.routeCall(j)
	if err != nil {
		return none, err
	}
	begin := time.Now()
	q.Lease, q.Signature = route.Lease, nil
	if j.signed.Value.HasEvidence() {
		if q.Signature, err = delivery.SignCall(g.env.Key, q); err != nil {
			return none, err
		}
	}
	rep, err := wire.Call(ctx, g.env.Open, route.Node, wire.ServeInOrder, q)
	isAnswered := err == nil && rep.Outcome == wire.OrderAnswered
	if isAnswered && j.signed.Value.HasParts() { // The tenant does not know which provider must have signed.
		err = delivery.VerifyReply(&route, q, rep)
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	j.addSavedLocked(&rep)
	if isAnswered {
		j.served.add(time.Since(begin))
	}
	return rep, err
}

// answerWithoutProvider handles a caller's query for the number of the next call that a service expects. It answers
// from the snapshot of a sleeping service, because a query must not wake it. It reports false if the provider must be
// asked.
func (g *Gateway) answerWithoutProvider(j *job) (rep wire.OrderedReply, isAnswered bool, _ error) {
	j.mu.Lock()
	defer j.mu.Unlock()
	switch {
	case j.endedLocked():
		return rep, false, nil
	case !j.state.supervised(): // A standby may lag behind the ledger.
		return rep, true, wire.Refuse(wire.Unavailable, wire.NotTheJobsGateway)
	case !j.isAsleepLocked() || j.tasks[0].snapshot == nil:
		return rep, false, nil
	}
	rep = wire.OrderedReply{Outcome: wire.OrderBehind, Next: j.tasks[0].snapshot.Calls + 1}
	j.addSavedLocked(&rep)
	return rep, true, nil
}

// addSavedLocked sets the fields of a reply that depend on the service's settled snapshot.
func (j *job) addSavedLocked(rep *wire.OrderedReply) {
	rep.Saved = 0
	if s := j.tasks[0].snapshot; s != nil {
		rep.Saved = s.Calls
	}
	// Resumed tells the caller that the service may have lost calls. A service that has restarted from nothing counts
	// too: it saves a snapshot of its initialisation, but that restores no calls.
	chain := j.plan.Tasks[0].Chain
	rep.Resumed = rep.Next == rep.Saved+1 && (chain.Interrupted || rep.Saved == 0 && chain.Lost > 0)
}

// relayMessage handles the RelayMessage RPC. The message streams through the gateway, which keeps none of it.
func (g *Gateway) relayMessage(
	ctx context.Context, _ wire.Caller, q wire.MessageTransfer, accept wire.Accept[wire.TransferReply],
) error {
	j, err := g.find(ctx, q.Job)
	if err != nil {
		return err
	}
	route, err := g.routeCall(j)
	if err != nil {
		return err
	}
	q.Lease = route.Lease
	rep, provider, err := wire.Upgrade(ctx, g.env.Open, route.Node, wire.TransferMessage, q)
	if err != nil {
		return err
	}
	defer provider.Close()
	tenant, err := accept(rep)
	if err != nil || rep.Needless {
		return err
	}
	defer wire.Interruptible(ctx, provider)()
	defer wire.Interruptible(ctx, tenant)()
	size := int64(q.Digest.Len())
	if q.IsReply {
		_, err = io.CopyBuffer(tenant, io.LimitReader(provider, size), make([]byte, wire.TransferChunk))
		return err
	}
	return wire.EndUpload(tenant, wire.Upload(provider, tenant, size))
}
