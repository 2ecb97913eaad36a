package gateway

import (
	"fmt"
	"sync"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/market"
	"idlemesh/mesh/wire"
)

// A shedder refuses submissions while too many jobs wait. It counts the jobs of all gateways, because they share the
// providers, each of them tracks every open job, and a standby would otherwise admit what its supervisor has shed.
type shedder struct {
	mu      sync.Mutex
	backlog market.Backlog
	shed    uint64
	last    market.Overload
	lastAt  time.Time
}

// updateBacklogLocked is called after a ledger entry has changed a job.
func (g *Gateway) updateBacklogLocked(j *job) {
	s, live := &g.shedder, g.env.IsReady()
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case j.plan.Begun() && live:
		s.backlog.Start(time.Now(), j.ref)
	case j.plan.Begun() || j.endedLocked() || j.plan.Cancelled():
		s.backlog.Remove(j.ref)
	default:
		s.backlog.Add(j.ref, j.signed.By())
	}
}

// shedLoad returns an error if the tenant must submit a new job later. Otherwise the caller must call done when the
// submission has ended.
func (g *Gateway) shedLoad(job record.Signed[record.Job]) (done func(), _ error) {
	if g.jobs.get(job.Ref()) != nil {
		return func() {}, nil
	}
	s, least := &g.shedder, market.MinBacklog*max(len(g.env.Mesh().Gateways), 1)
	s.mu.Lock()
	defer s.mu.Unlock()
	if o := s.backlog.Admit(time.Now(), job.By(), least); o != nil {
		s.shed, s.last, s.lastAt = s.shed+1, *o, time.Now()
		return nil, wire.Overloaded(fmt.Sprintf(
			"submit: the gateway is overloaded: %d jobs are waiting to start, %d of them yours", o.Waiting, o.Own),
			o.RetryAfter)
	}
	return func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.backlog.Submitted(job.By())
	}, nil
}

// Shed returns the number of submissions that the gateway has refused because it was overloaded.
func (g *Gateway) Shed() uint64 {
	g.shedder.mu.Lock()
	defer g.shedder.mu.Unlock()
	return g.shedder.shed
}

// overload describes the last shed submission, until its tenant has had ample time to try again.
func (s *shedder) overload() (detail string, overloaded bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return fmt.Sprintf("%d jobs are waiting to start, so tenants above their share are told to submit later",
		s.last.Waiting), s.shed > 0 && time.Since(s.lastAt) < 2*s.last.RetryAfter+10*time.Second
}
