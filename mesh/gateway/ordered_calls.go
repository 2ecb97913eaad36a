package gateway

import (
	"context"
	"io"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/gateway/internal/calllog"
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
	s, err := g.findDurable(ctx, q.Job)
	if err != nil {
		return none, err
	}
	begin := time.Now()
	rep, err := s.call(ctx, q)
	if err == nil {
		err = s.noteSession(ctx, q, rep)
	}
	s.job.mu.Lock()
	defer s.job.mu.Unlock()
	s.job.addSavedLocked(&rep)
	if err == nil && rep.Outcome == wire.OrderAnswered {
		s.job.served.add(time.Since(begin))
	}
	return rep, err
}

// A durableService is a view of an open durable service, for the length of one request.
type durableService struct {
	*Gateway
	job    *job
	log    *calllog.Log
	saved  uint64 // the number of calls in its settled snapshot
	losses uint32 // see wire.BeginReply
	// The untilLoss context ends with the next loss, so that no caller waits for the connection to a lost provider.
	untilLoss context.Context
}

// findDurable returns an open durable service that uses this gateway.
func (g *Gateway) findDurable(ctx context.Context, ref record.Ref) (durableService, error) {
	j, err := g.find(ctx, ref)
	if err != nil {
		return durableService{}, err
	}
	return g.viewDurable(j)
}

func (g *Gateway) viewDurable(j *job) (s durableService, err error) {
	j.mu.Lock()
	defer j.mu.Unlock()
	switch {
	case !j.signed.Value.IsDurable():
		return s, wire.Refuse(wire.Invalid, "call: the service is not durable")
	case j.endedLocked():
		return s, wire.Refuse(wire.NotFound, "call: the service has ended")
	case !j.usesLocked(g.env.ID):
		return s, wire.Refuse(wire.Unavailable, wire.NotTheJobsGateway)
	}
	s = durableService{Gateway: g, job: j, losses: j.plan.Tasks[0].Chain.Lost}
	if snapshot := j.tasks[0].snapshot; snapshot != nil {
		s.saved = snapshot.Calls
	}
	if j.calls.untilLoss == nil {
		j.calls.untilLoss, j.calls.signalLoss = context.WithCancel(context.Background())
	}
	s.untilLoss = j.calls.untilLoss
	s.log, err = g.callLogLocked(j)
	return s, err
}

// call forwards a call or a question. If the service lacks calls that this gateway keeps, it repeats those first.
func (s durableService) call(ctx context.Context, q wire.OrderedCall) (none wire.OrderedReply, _ error) {
	if q.Number == 0 && !s.log.Has(s.saved+1) {
		if rep, isAnswered, err := s.answerWithoutProvider(s.job); isAnswered {
			return rep, err
		}
	}
	route, err := s.routeCall(s.job)
	if err != nil {
		return none, err
	}
	rep, err := s.forward(ctx, route, q)
	if err != nil || rep.Outcome != wire.OrderBehind || !s.log.Has(rep.Next) {
		return rep, err
	}
	if err := s.repeatFrom(ctx, route, rep.Next); err != nil {
		return none, err
	}
	return s.forward(ctx, route, q)
}

// forward sends one message to the service's provider.
func (s durableService) forward(
	ctx context.Context, route wire.Route, q wire.OrderedCall,
) (rep wire.OrderedReply, err error) {
	terms := s.job.signed.Value
	q.Job, q.Lease, q.Signature = s.job.ref, route.Lease, nil
	if terms.HasEvidence() {
		if q.Signature, err = delivery.SignCall(s.env.Key, q); err != nil {
			return rep, err
		}
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(s.untilLoss, cancel)()
	rep, err = wire.Call(ctx, s.env.Open, route.Node, wire.ServeInOrder, q)
	if err != nil && s.untilLoss.Err() != nil {
		err = wire.Refuse(wire.Unavailable, "call: the service has lost its node")
	}
	// The tenant does not know which provider must have signed.
	if err == nil && rep.Outcome == wire.OrderAnswered && terms.HasParts() {
		err = delivery.VerifyReply(&route, q, rep)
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
