package rendezvous

import (
	"context"
	"errors"
	"io"
	"slices"
	"sync"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/delay"
	"idlemesh/mesh/gateway/internal/env"
	"idlemesh/mesh/wire"
)

const (
	// hostRTTSlack is how much longer than the gateway's round trips the links of a provider's hub may take.
	hostRTTSlack = 5 * time.Millisecond
	// startPoll is the pause before an RPC is repeated because the provider has not received the Start RPC yet.
	startPoll = 20 * time.Millisecond
)

// superviseHost offers the hub to the provider of rank 0, and tells that provider which ranks have ended.
func (r *Service) superviseHost(ctx context.Context, p *Pool) {
	defer close(p.over)
	defer r.register(p)()
	job := p.job
	s, err := r.offerHub(ctx, job, p.ranks)
	p.hosted = err == nil
	close(p.decided)
	if err != nil {
		r.env.Log.Debug("the pool communicates through the gateway", "job", job.JobID(), "why", err)
		return
	}
	r.env.Log.Debug("the pool communicates directly", "job", job.JobID(), "hub", p.ranks[0].Node.Short())
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var heartbeats sync.WaitGroup
	defer heartbeats.Wait()
	defer s.Close()
	heartbeats.Go(func() {
		defer cancel()
		silent := time.AfterFunc(env.ProviderTimeout, cancel)
		defer silent.Stop()
		for b := make([]byte, 64); ; silent.Reset(env.ProviderTimeout) {
			if _, err := s.Read(b); err != nil {
				return
			}
		}
	})
	_, err = s.Write([]byte{wire.PoolBegin})
	for running := len(p.ranks); err == nil && running > 0; running-- {
		select {
		case rank := <-p.left:
			_, err = s.Write([]byte{rank})
		case <-ctx.Done():
			return
		}
	}
}

// offerHub returns the stream to a provider that is ready to run the hub. After any error, no hub runs there.
func (r *Service) offerHub(ctx context.Context, job record.Ref, ranks []wire.Route) (io.ReadWriteCloser, error) {
	switch {
	case len(ranks) < 2 || len(ranks) > wire.MaxHostedRanks:
		return nil, errors.New("the pool is too large for a provider's uplink, or a task has already ended")
	case ranks[0].Node == r.env.ID:
		return nil, errors.New("rank 0 runs on the gateway's node")
	}
	var slowest time.Duration
	for _, rank := range ranks {
		rtt, _ := r.env.RTT(rank.Node)
		slowest = max(slowest, rtt)
	}
	ctx, cancel := context.WithTimeout(ctx, pathTimeout)
	defer cancel()
	q := wire.HostPoolRequest{Job: job, Ranks: ranks, MaxRTT: record.Span(slowest + hostRTTSlack)}
	for {
		_, s, err := wire.Upgrade(ctx, r.env.Open, ranks[0].Node, wire.HostPool, q)
		if !wire.Is(err, wire.NotFound) || !delay.Sleep(ctx, startPoll) {
			return s, err
		}
	}
}

// register lets the provider of rank 0 reach the pool's other ranks, until the returned function is called.
func (r *Service) register(p *Pool) (unregister func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.pools[p.job] = p
	return func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		delete(r.pools, p.job)
	}
}

// rankOf returns the provider of a pool's lease, if the caller runs the pool's hub or has been offered it.
func (r *Service) rankOf(caller record.NodeID, job, lease record.Ref) (record.NodeID, error) {
	r.mu.Lock()
	p := r.pools[job]
	r.mu.Unlock()
	if p != nil && len(p.ranks) > 0 && p.ranks[0].Node == caller {
		if i := slices.IndexFunc(p.ranks, func(rank wire.Route) bool { return rank.Lease == lease }); i > 0 {
			return p.ranks[i].Node, nil
		}
	}
	return record.NodeID{}, wire.Refuse(wire.Denied, "the caller does not run the hub of that lease's pool")
}

// introduceRank is like introduce, for the provider that runs a pool's hub.
func (r *Service) introduceRank(
	ctx context.Context, c wire.Caller, q wire.IntroduceRequest,
) (wire.Candidates, error) {
	id, err := r.rankOf(c.ID, q.Job, q.Lease)
	if err != nil {
		return wire.Candidates{}, err
	}
	if _, err := r.admitPath(c.ID); err != nil {
		return wire.Candidates{}, err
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
func (r *Service) forwardToRank(ctx context.Context, c wire.Caller, q wire.InvokeRequest) (wire.InvokeReply, error) {
	id, err := r.rankOf(c.ID, q.Job, q.Lease)
	if err != nil {
		return wire.InvokeReply{}, err
	}
	return wire.Call(ctx, r.env.Open, id, wire.Invoke, q)
}
