package provider

import (
	"context"

	"idlemesh/ledger/record"
	"idlemesh/mesh/wire"
)

// A leaseServer handles the RPCs about a lease that has already started, such as Stop, Serve and LeaseMetrics. It
// needs nothing but the lease, so these requests never wait for a bid.
type leaseServer struct {
	*env
	leases *leaseTable
}

// The stop method ends a run. A request without a notice period is a cancellation by the tenant, who still pays for
// the work so far. A request with a notice period is a preemption.
func (s *leaseServer) stop(ctx context.Context, c wire.Caller, q wire.StopRequest) (wire.Ack, error) {
	l, err := s.leaseToStop(ctx, c, q.Lease)
	if err != nil {
		return wire.Ack{}, err
	}
	if q.Notice > 0 {
		l.preempt(min(q.Notice.Duration(), maxNotice))
	} else {
		l.stopAfterStep(s.now())
	}
	return wire.Ack{}, nil
}

// leaseToStop returns a lease whose run the caller may end.
func (s *leaseServer) leaseToStop(ctx context.Context, c wire.Caller, ref record.Ref) (*lease, error) {
	l := s.leases.find(ref)
	if l == nil {
		return nil, wire.Refuse(wire.NotFound, "stop: this node has no such lease")
	}
	if !s.mayStop(ctx, c.ID, l) {
		return nil, wire.Refuse(wire.Denied, "stop: the lease belongs to another gateway")
	}
	return l, nil
}

// mayStop reports whether a gateway may stop a lease. Of a replicated job's gateways, only the supervisor may.
func (s *leaseServer) mayStop(ctx context.Context, id record.NodeID, l *lease) bool {
	if !l.job.Value.Replicated() {
		return id == l.signed.By() || s.ledger.MayHire(ctx, id, l.job)
	}
	if id == l.currentSupervisor().id {
		return true
	}
	a, err := s.ledger.LastAdoption(ctx, l.job.Ref())
	return err == nil && a.By == id
}

func (s *leaseServer) leaseProfile(_ context.Context, c wire.Caller, q wire.LeaseQuery) (wire.ProfileReply, error) {
	l := s.leases.find(q.Lease)
	if l == nil {
		return wire.ProfileReply{}, wire.Refuse(wire.NotFound, "profile: this node has no such lease")
	}
	if !isParty(c.ID, l.job, l.signed) {
		return wire.ProfileReply{}, wire.Refuse(wire.Denied, "profile: the lease belongs to another gateway")
	}
	return wire.ProfileReply{Run: l.profile.Load()}, nil
}
