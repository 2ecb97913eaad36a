package lease

import (
	"context"

	"idlemesh/ledger/record"
	"idlemesh/mesh/provider/internal/env"
	"idlemesh/mesh/wire"
)

// A Server handles the RPCs about a lease that has already started, such as Stop, Serve and LeaseMetrics. It
// needs nothing but the lease, so these requests never wait for a bid.
type Server struct {
	env    *env.Env
	leases *Table
}

// NewServer returns the server of a table's leases.
func NewServer(e *env.Env, leases *Table) *Server { return &Server{e, leases} }

// Register registers the server's RPC handlers on m.
func (s *Server) Register(m *wire.Mux) {
	wire.Handle(m, wire.Stop, s.stop)
	wire.Handle(m, wire.FinishStep, s.finishStep)
	wire.Handle(m, wire.LeaseMetrics, s.leaseMetrics)
	wire.Handle(m, wire.LeaseProfile, s.leaseProfile)
	wire.Handle(m, wire.Serve, s.serve)
	wire.Handle(m, wire.ServeInOrder, s.serveInOrder)
	wire.Handle(m, wire.SaveCalls, s.saveCalls)
	wire.HandleUpgrade(m, wire.TransferMessage, s.transferMessage)
	wire.Handle(m, wire.Pay, s.handleVouchers)
}

// stop handles the Stop RPC, which ends a run. A request without a notice period is a cancellation by the tenant, who
// still pays for the work so far. A request with a notice period is a preemption.
func (s *Server) stop(ctx context.Context, c wire.Caller, q wire.StopRequest) (wire.Ack, error) {
	l, err := s.leaseToStop(ctx, c, q.Lease)
	if err != nil {
		return wire.Ack{}, err
	}
	if q.Notice > 0 {
		l.preempt(min(q.Notice.Duration(), maxNotice))
	} else {
		l.stopAfterStep(s.env.Now())
	}
	return wire.Ack{}, nil
}

// leaseToStop returns a lease whose run the caller may end.
func (s *Server) leaseToStop(ctx context.Context, c wire.Caller, ref record.Ref) (*Lease, error) {
	l := s.leases.Find(ref)
	if l == nil {
		return nil, wire.Refuse(wire.NotFound, "stop: this node has no such lease")
	}
	if !s.mayStop(ctx, c.ID, l) {
		return nil, wire.Refuse(wire.Denied, "stop: the lease belongs to another gateway")
	}
	return l, nil
}

// mayStop reports whether a gateway may stop a lease. Of a replicated job's gateways, only the supervisor may.
func (s *Server) mayStop(ctx context.Context, id record.NodeID, l *Lease) bool {
	if !l.Job.Value.Replicated() {
		return id == l.Signed.By() || s.env.Ledger.MayHire(ctx, id, l.Job)
	}
	if id == l.Supervisor().ID {
		return true
	}
	a, err := s.env.Ledger.LastAdoption(ctx, l.Job.Ref())
	return err == nil && a.By == id
}

func (s *Server) leaseProfile(_ context.Context, c wire.Caller, q wire.LeaseQuery) (wire.ProfileReply, error) {
	l := s.leases.Find(q.Lease)
	if l == nil {
		return wire.ProfileReply{}, wire.Refuse(wire.NotFound, "profile: this node has no such lease")
	}
	if !l.IsParty(c.ID) {
		return wire.ProfileReply{}, wire.Refuse(wire.Denied, "profile: the lease belongs to another gateway")
	}
	return wire.ProfileReply{Run: l.profile.Load()}, nil
}
