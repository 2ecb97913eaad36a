package gateway

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/market"
	"idlemesh/mesh/plan"
	"idlemesh/mesh/pool"
	"idlemesh/mesh/wire"
)

const (
	bidTime    = 1500 * time.Millisecond // that a provider has for a bid
	retryDelay = 2000                    // ms that a job waits before the market is asked again
)

// auction asks for bids for the tasks of one step, and begins an attempt for each award. A tie
// is drawn by a beacon from after the bids have closed, which none of the bidders could know.
func (g *Gateway) auction(ctx context.Context, r round) {
	j := g.jobs.get(r.Tasks[0].Job)
	if j == nil {
		return // it ended meanwhile
	}
	if r.Err != nil {
		g.giveUp(j, r.Step)
		return
	}
	r.begin, r.offered = g.now(), j.signed.Value.MaxPrice
	r.bids = g.solicit(ctx, j, r)
	err := g.award(j, r)
	if errors.Is(err, market.ErrTie) {
		if r.beacon, err = g.draw(ctx, j.ref); err != nil {
			r.bids = nil // without a decision the tasks would never be asked for again
		}
		err = errors.Join(err, g.award(j, r))
	}
	if err != nil {
		g.cfg.Log.Error("auction", "job", j.ref.JobID(), "err", err)
	}
}

// A round is one call for bids, and what came of it.
type round struct {
	market.Step
	begin   record.Millis
	bids    map[bidKey]record.Signed[record.Bid]
	beacon  record.Ref
	offered record.Amount // by the job; its tasks offer less while an own node would take them
	own     bool          // the step is of a market.Claim
	pool    bool          // or of Assemble
}

type bidKey struct {
	by    record.NodeID
	nonce uint64
}

// solicit returns the live bids of those that answer in time.
func (g *Gateway) solicit(ctx context.Context, j *job, s round) map[bidKey]record.Signed[record.Bid] {
	ctx, cancel := context.WithTimeout(ctx, bidTime)
	defer cancel()
	var (
		wg   sync.WaitGroup
		mu   sync.Mutex
		bids = map[bidKey]record.Signed[record.Bid]{}
	)
	verb, each := wire.Solicit, len(s.Tasks)
	if s.own {
		verb = wire.Claim
	} else if s.pool {
		each = 1
	}
	for _, id := range s.Ask {
		wg.Go(func() {
			r, err := wire.Call(ctx, g.cfg.Open, id, verb, wire.Solicitation{Job: j.signed, N: uint32(each)})
			mu.Lock()
			defer mu.Unlock()
			if (s.own || s.pool) && (wire.Is(err, wire.Denied) || wire.Is(err, wire.Invalid)) { // an older node knows no claims
				j.refusedBy(id)
			} else if wire.Is(err, wire.Denied) {
				g.market.use(func(b *market.Book) { b.Decline(j.ref, id) })
			}
			if err != nil {
				return
			}
			for _, b := range r.Bids[:min(len(r.Bids), each)] {
				if b.By() == id && b.Value.Job == j.ref {
					bids[bidKey{id, b.Value.Nonce}] = b
				}
			}
		})
	}
	wg.Wait()
	return bids
}

// award lets the market decide, and accepts the winning bids as the tenant's delegate. A job
// may have been cancelled, or a task leased by another, while bids were asked for.
func (g *Gateway) award(j *job, r round) error {
	j.mu.Lock()
	defer j.mu.Unlock()
	res, rec, err := g.market.decide(g.now(), r, !j.feed.toldAuction || r.Tasks[0].Attempt > 1)
	if err != nil {
		return err
	}
	if len(res.Awards) > 0 {
		for id, bids := range rec.Round.Losers() {
			g.work.Go(func(ctx context.Context) { g.releaseBids(ctx, id, bids) })
		}
		g.record(rec)
		j.placing.recordedWait = false
	}
	if r.pool && len(res.Awards) > 0 && j.placing.hub == nil {
		j.placing.hub = pool.NewHub(len(r.Tasks))
	} else if r.pool {
		j.trouble.retryAt = g.now() + 2*retryDelay // until the bids of those that came have expired
	}
	won := 0
	for _, w := range res.Awards {
		lease, e := record.Sign(g.cfg.Key, record.Lease{Bid: r.bids[bidKey{w.Bid.By, w.Bid.Nonce}], Job: j.ref, Shard: w.Task.Shard, Attempt: w.Task.Attempt,
			Epoch: j.state.Epoch, Rate: w.Rate, Reserve: j.state.Reserve(), Beacon: r.beacon})
		if err = errors.Join(err, e); e != nil || !j.wantsLocked(w.Task) {
			g.market.use(func(b *market.Book) { b.Release(w.Task) })
			continue
		}
		won++
		a := j.newAttemptLocked(lease, g.now())
		a.from = j.resumePointLocked(w.Task.Shard)
		g.work.Go(func(ctx context.Context) { g.endAttempt(ctx, a, g.runAttempt(ctx, a)) })
	}
	if won == 0 {
		g.tellWaitingLocked(j, r.Tasks[0])
	} else if !j.feed.toldAuction {
		a := census(g.market.quote(g.now(), j.signed.Value))
		a.Fit, a.Bids, a.Won, a.Took = max(a.Fit, uint32(len(r.Ask))), uint32(len(r.bids)), uint32(won), g.now()-r.begin
		j.feed.toldAuction = true
		j.feed.keep(g.now(), wire.JobEvent{Kind: wire.Auctioned, Auction: &a})
	}
	return err
}

// releaseBids lets a loser bid again at once. One that does not hear it waits until its bids expire.
func (g *Gateway) releaseBids(ctx context.Context, id record.NodeID, bids []record.Ref) {
	ctx, cancel := context.WithTimeout(ctx, bidTime)
	defer cancel()
	if _, err := wire.Call(ctx, g.cfg.Open, id, wire.Release, wire.ReleaseRequest{Bids: bids}); err == nil {
		g.market.use(func(b *market.Book) { b.Freed(id) })
		g.market.wake()
	}
}

// wantsLocked reports whether a task still waits for a provider.
func (j *job) wantsLocked(t market.Task) bool {
	if j.endedLocked() || j.stage != started || j.state.Cancelled() || j.attempts[t.Shard] != nil {
		return false
	}
	is := &j.state.Tasks[t.Shard]
	return is.Phase == plan.Waiting && is.Attempt+1 == t.Attempt
}

// giveUp ends a job that nobody can serve. One that some node has served already waits: that
// node, or one like it, will be back.
func (g *Gateway) giveUp(j *job, s market.Step) {
	cause := &wire.Error{Code: wire.NoMatch, Text: s.Err.Error()}
	j.mu.Lock()
	defer j.mu.Unlock()
	if none := (*market.NoMatchError)(nil); errors.As(s.Err, &none) {
		cause.Next = none.Next()
		if len(j.placing.own) > 0 {
			return // they will take it
		}
		if j.state.Begun() {
			j.trouble.retryAt = max(j.trouble.retryAt, g.now()+retryDelay)
			g.tellWaitingLocked(j, s.Tasks[0])
			return
		}
	}
	if j.stage == started && !j.endedLocked() && j.state.Live() == 0 && len(j.attempts) == 0 {
		g.record(g.waitRecordLocked(j, s.Tasks[0]))
		j.trouble.cause = cause
		g.closeLocked(j, record.Expired)
	}
}

// tellWaitingLocked tells those who watch, once, that everybody who fits is busy.
func (g *Gateway) tellWaitingLocked(j *job, t market.Task) {
	if !j.placing.recordedWait {
		j.placing.recordedWait = true
		g.record(g.waitRecordLocked(j, t))
	}
	if !j.feed.toldWaiting {
		a := census(g.market.quote(g.now(), j.signed.Value))
		j.feed.toldWaiting = true
		j.feed.keep(g.now(), wire.JobEvent{Kind: wire.Waiting, Auction: &a})
	}
}

// census says how many nodes fit, and why the others do not.
func census(q market.Quote) wire.Auction {
	a := wire.Auction{Nodes: uint32(q.Nodes), Fit: uint32(q.Fits + q.Busy)}
	for why, n := range q.Counts {
		a.Others = append(a.Others, wire.Count{N: uint32(n), Why: why.String()})
	}
	slices.SortFunc(a.Others, func(x, y wire.Count) int { return int(y.N) - int(x.N) })
	return a
}
