package gateway

import (
	"context"
	"errors"
	"io"
	"slices"
	"sync"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/delay"
	"idlemesh/mesh/wire"
)

const (
	// hostRTTSlack is how much longer than the gateway's round trips the links of a provider's hub may take.
	hostRTTSlack = 5 * time.Millisecond
	// startPoll is the pause before an RPC is repeated because the provider has not received the Start RPC yet.
	startPoll = 20 * time.Millisecond
)

// A poolHost tracks the attempt to run a pool's hub on the provider of rank 0.
type poolHost struct {
	ranks   []wire.Route
	left    chan byte     // receives each rank when its lease ends
	decided chan struct{} // closed once hosted is final
	hosted  bool
	over    chan struct{} // closed when the provider's hub has stopped, or has not started
}

// hostedByProvider reports whether a provider runs the hub of an attempt's pool. If so, it blocks until that hub has
// stopped or ctx is cancelled. The first rank to call it starts the negotiation, and the others share the result.
func (g *Gateway) hostedByProvider(ctx context.Context, a *attempt) bool {
	j := a.job
	j.mu.Lock()
	h := j.placement.host
	if h == nil {
		h = newPoolHostLocked(j)
		j.placement.host = h
		g.work.Go(func(ctx context.Context) { g.superviseHost(ctx, j.ref, h) })
	}
	j.mu.Unlock()
	defer func() {
		select {
		case h.left <- byte(a.lease.Value.Shard):
		case <-h.over:
		}
	}()
	select {
	case <-h.decided:
	case <-ctx.Done():
		return false
	}
	if h.hosted {
		select {
		case <-h.over:
		case <-ctx.Done():
		}
	}
	return h.hosted
}

// newPoolHostLocked collects a pool's leases. It leaves the list empty if one of them has already ended.
func newPoolHostLocked(j *job) *poolHost {
	size := j.signed.Value.Shards
	h := &poolHost{left: make(chan byte, size), decided: make(chan struct{}), over: make(chan struct{})}
	for rank := range size {
		a := j.attempts[rank]
		if a == nil {
			h.ranks = nil
			break
		}
		h.ranks = append(h.ranks, wire.Route{Lease: a.lease.Ref(), Node: a.provider()})
	}
	return h
}

// superviseHost offers the hub to the provider of rank 0, and tells that provider which ranks have ended.
func (g *Gateway) superviseHost(ctx context.Context, job record.Ref, h *poolHost) {
	defer close(h.over)
	s, err := g.offerHub(ctx, job, h.ranks)
	h.hosted = err == nil
	close(h.decided)
	if err != nil {
		g.cfg.Log.Debug("the pool communicates through the gateway", "job", job.JobID(), "why", err)
		return
	}
	g.cfg.Log.Debug("the pool communicates directly", "job", job.JobID(), "hub", h.ranks[0].Node.Short())
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var heartbeats sync.WaitGroup
	defer heartbeats.Wait()
	defer s.Close()
	heartbeats.Go(func() {
		defer cancel()
		silent := time.AfterFunc(providerTimeout, cancel)
		defer silent.Stop()
		for b := make([]byte, 64); ; silent.Reset(providerTimeout) {
			if _, err := s.Read(b); err != nil {
				return
			}
		}
	})
	_, err = s.Write([]byte{wire.PoolBegin})
	for running := len(h.ranks); err == nil && running > 0; running-- {
		select {
		case rank := <-h.left:
			_, err = s.Write([]byte{rank})
		case <-ctx.Done():
			return
		}
	}
}

// offerHub returns the stream to a provider that is ready to run the hub. After any error, no hub runs there.
func (g *Gateway) offerHub(ctx context.Context, job record.Ref, ranks []wire.Route) (io.ReadWriteCloser, error) {
	switch {
	case len(ranks) < 2 || len(ranks) > wire.MaxHostedRanks:
		return nil, errors.New("the pool is too large for a provider's uplink, or a task has already ended")
	case ranks[0].Node == g.cfg.Key.ID():
		return nil, errors.New("rank 0 runs on the gateway's node")
	}
	var slowest time.Duration
	for _, r := range ranks {
		rtt, _ := g.cfg.RTT(r.Node)
		slowest = max(slowest, rtt)
	}
	ctx, cancel := context.WithTimeout(ctx, pathTimeout)
	defer cancel()
	q := wire.HostPoolRequest{Job: job, Ranks: ranks, MaxRTT: record.Span(slowest + hostRTTSlack)}
	for {
		_, s, err := wire.Upgrade(ctx, g.cfg.Open, ranks[0].Node, wire.HostPool, q)
		if !wire.Is(err, wire.NotFound) || !delay.Sleep(ctx, startPoll) {
			return s, err
		}
	}
}

// rankOf returns the provider of a pool's lease, if the caller runs the pool's hub or has been offered it.
func (g *Gateway) rankOf(caller record.NodeID, job, lease record.Ref) (record.NodeID, error) {
	var h *poolHost
	if j := g.jobs.get(job); j != nil {
		j.mu.Lock()
		h = j.placement.host
		j.mu.Unlock()
	}
	if h != nil && len(h.ranks) > 0 && h.ranks[0].Node == caller {
		select {
		case <-h.over:
		default:
			if i := slices.IndexFunc(h.ranks, func(r wire.Route) bool { return r.Lease == lease }); i > 0 {
				return h.ranks[i].Node, nil
			}
		}
	}
	return record.NodeID{}, wire.Refuse(wire.Denied, "the caller does not run the hub of that lease's pool")
}

// introduceRank is like introduce, for the provider that runs a pool's hub.
func (r *rendezvous) introduceRank(
	ctx context.Context, c wire.Caller, q wire.IntroduceRequest,
) (wire.Candidates, error) {
	id, err := r.g.rankOf(c.ID, q.Job, q.Lease)
	if err != nil {
		return wire.Candidates{}, err
	}
	if !r.usageOf(c.ID).introductions.Allow() {
		return wire.Candidates{}, &wire.Error{Code: wire.Unavailable, Text: "too many new paths", Next: "try again"}
	}
	ctx, cancel := context.WithTimeout(ctx, pathTimeout)
	defer cancel()
	for {
		theirs, err := r.exchange(ctx, c, id, q, &c.ID)
		if !wire.Is(err, wire.NotFound) || !delay.Sleep(ctx, startPoll) {
			return theirs, err
		}
	}
}

// forwardToRank passes on a message from a provider's hub whose link to the rank has failed.
func (g *Gateway) forwardToRank(ctx context.Context, c wire.Caller, q wire.InvokeRequest) (wire.InvokeReply, error) {
	id, err := g.rankOf(c.ID, q.Job, q.Lease)
	if err != nil {
		return wire.InvokeReply{}, err
	}
	return wire.Call(ctx, g.cfg.Open, id, wire.Invoke, q)
}
