package gateway

import (
	"context"
	"slices"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/internal/delivery"
	"idlemesh/mesh/wire"
)

// serviceStats tracks the call count and latency of a service job.
type serviceStats struct {
	calls uint64
	last  []uint64 // ring buffer of the last maxServed latencies, in microseconds
	// isWanted is set once a client has sent a call through this process, which a client does when it has no direct
	// connection to the provider.
	isWanted bool
}

const maxServed = 1000

func (s *serviceStats) add(took time.Duration) {
	us := uint64(took.Microseconds())
	if len(s.last) < maxServed {
		s.last = append(s.last, us)
	} else {
		s.last[s.calls%maxServed] = us
	}
	s.calls++
}

// sum returns the call count and latency percentiles, or nil if there have been no calls.
func (s *serviceStats) sum() *wire.Served {
	if s.calls == 0 {
		return nil
	}
	all := slices.Sorted(slices.Values(s.last))
	return &wire.Served{Calls: s.calls, P50: all[len(all)/2], P99: all[len(all)*99/100]}
}

// request forwards a request to one of a service's tasks, chosen round-robin. A standby forwards it like the
// supervisor, so calls continue before any takeover.
func (g *Gateway) request(ctx context.Context, _ wire.Caller, q wire.ServiceRequest) (wire.ServiceReply, error) {
	j, err := g.find(ctx, q.Job)
	if err != nil {
		return wire.ServiceReply{}, err
	}
	j.mu.Lock()
	leases, over, pool := j.runningLocked(), j.endedLocked(), j.body.Pool
	party := j.usesLocked(g.env.ID)
	turn := j.served.calls
	j.served.isWanted = true
	j.mu.Unlock()
	switch {
	case pool:
		return wire.ServiceReply{}, wire.Refuse(wire.Invalid, "call: the job is a pool, not a service")
	case over:
		return wire.ServiceReply{}, wire.Refuse(wire.NotFound, "call: the service has ended")
	case !party:
		return wire.ServiceReply{}, wire.Refuse(wire.Unavailable, wire.NotTheJobsGateway)
	case len(leases) == 0:
		return wire.ServiceReply{}, &wire.Error{
			Code: wire.Unavailable, Text: "call: the service has no node yet", Next: "try again",
		}
	}
	l := leases[turn%uint64(len(leases))]
	begin := time.Now()
	route := wire.Route{Lease: l.Ref(), Node: l.Value.Bid.By()}
	task := wire.TaskRequest{Lease: route.Lease, Data: q.Data, Signed: q.Signed}
	if j.signed.Value.HasEvidence() {
		if task.Signature, err = delivery.SignRequest(g.env.Key, route.Lease, q.Data); err != nil {
			return wire.ServiceReply{}, err
		}
	}
	rep, err := wire.Call(ctx, g.env.Open, route.Node, wire.Serve, task)
	if err == nil && q.Signed { // The tenant does not know which provider must have signed.
		err = delivery.Verify(rep.Delivery, &route, q.Data, rep.Data)
	}
	if err == nil {
		g.reservations.RecordLatency(l.Value.Bid.By(), time.Since(begin))
		j.mu.Lock()
		j.served.add(time.Since(begin))
		j.mu.Unlock()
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
	case !j.usesLocked(g.env.ID):
		return nil, wire.Refuse(wire.Unavailable, wire.NotTheJobsGateway)
	case j.body.Module.Ref == record.Ref{}: // The gateway has just restarted or adopted the job.
		return nil, &wire.Error{Code: wire.Unavailable, Text: "call: the job is not loaded yet", Next: "try again"}
	case !j.body.Service:
		return nil, wire.Refuse(wire.Invalid, "call: the job is not a service")
	}
	for _, l := range j.runningLocked() {
		list = append(list, routeOf(l))
	}
	return list, nil
}
