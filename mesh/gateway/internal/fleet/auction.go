package fleet

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/market"
	"idlemesh/mesh/market/verify"
	"idlemesh/mesh/wire"
)

// BidTimeout is the time that a provider has to bid.
const BidTimeout = 1500 * time.Millisecond

// A RoundKind says who takes part in a round.
type RoundKind uint8

// These are the kinds of rounds.
const (
	OpenRound RoundKind = iota // any provider may win any task
	HeldRound                  // tasks go to nodes that the tenant owns or has reserved
	PoolRound                  // either every task wins a node of its own, or none does
)

// A Round is one auction of some of a job's tasks. It passes through Solicit and Decide, on one goroutine.
type Round struct {
	market.Step
	Kind RoundKind
	// Refusal is the reason that one of the nodes gave for not bidding now, or empty.
	Refusal string

	begin  record.Millis
	terms  record.Job // the tenant's terms; the tasks' maximum price is lower if the tenant's own node is cheaper
	bids   map[bidKey]record.Signed[record.Bid]
	beacon record.Ref
}

// An Award is a task with the lease that its winner gets. The supervisor adds the epoch and the reserve.
type Award struct {
	Task  market.Task
	Lease record.Lease
}

// Summary completes a census with the outcome of the round.
func (r *Round) Summary(census wire.Auction, won int, now record.Millis) wire.Auction {
	census.Fit, census.Bids = max(census.Fit, uint32(len(r.Ask))), uint32(len(r.bids))
	census.Won, census.Took = uint32(won), now-r.begin
	return census
}

// devicesOf returns the devices that some of a node's bids in the round are for.
func (r *Round) devicesOf(id record.NodeID, bids []record.Ref) (set record.DeviceSet) {
	for k, b := range r.bids {
		if k.by == id && slices.Contains(bids, b.Ref()) {
			set |= b.Value.Devices()
		}
	}
	return set
}

type bidKey struct {
	by    record.NodeID
	nonce uint64
}

// releaseBids tells a provider that its bids lost, so it can reuse the slots immediately. If the call fails, the
// slots are freed when the bids expire.
func (f *Service) releaseBids(ctx context.Context, id record.NodeID, bids []record.Ref, on record.DeviceSet) {
	ctx, cancel := context.WithTimeout(ctx, BidTimeout)
	defer cancel()
	if f.routes.requestRelease(ctx, id, wire.ReleaseRequest{Bids: bids}) == nil {
		f.withBook(func(b *market.Book) { b.FreedOn(id, on) })
		f.Wake()
	}
}

// Solicit adds to a round the bids that arrive within BidTimeout. It returns the nodes that refused a held or pool
// round, which must not be asked again.
func (f *Service) Solicit(
	ctx context.Context, r *Round, job record.Signed[record.Job], body record.Body,
) (refused []record.NodeID) {
	ctx, cancel := context.WithTimeout(ctx, BidTimeout)
	defer cancel()
	r.begin, r.terms, r.bids = f.env.Now(), job.Value, map[bidKey]record.Signed[record.Bid]{}
	ref := r.Tasks[0].Job
	ask := func(id record.NodeID, q wire.Solicitation) (wire.BidReply, error) {
		switch err := f.CheckKey(id); {
		case err != nil:
			return wire.BidReply{}, err
		case r.Kind == HeldRound:
			return wire.Call(ctx, f.env.Open, id, wire.Claim, q)
		case f.owing.has(id):
			return wire.BidReply{}, wire.Refuse(wire.Unavailable, "bid: "+whyOwing)
		}
		return f.screenedBids(ctx, body, id, q)
	}
	sizeFor := f.taskSizes(body.Blobs())
	var wg sync.WaitGroup
	var mu sync.Mutex
	for _, id := range r.Ask {
		wg.Go(func() {
			perNode := r.bidsFrom(id)
			q := wire.Solicitation{Job: job, N: uint32(perNode), Devices: r.Devices[id], Size: sizeFor(id)}
			rep, err := ask(id, q)
			mu.Lock()
			defer mu.Unlock()
			// A node that runs without the provider role replies with wire.Invalid.
			if r.Kind != OpenRound && (wire.Is(err, wire.Denied) || wire.Is(err, wire.Invalid)) {
				refused = append(refused, id)
			} else if wire.Is(err, wire.Denied) {
				f.withBook(func(b *market.Book) { b.DeclineWith(ref, id, refusalOf(err)) })
			}
			if wire.Is(err, wire.Unavailable) {
				if why, isRefusal := wire.WhyNoBid(err); isRefusal {
					r.Refusal = fmt.Sprintf("node %s does not bid: %.200s", id.Short(), why)
				}
			}
			if err != nil {
				return
			}
			for _, b := range rep.Bids[:min(len(rep.Bids), perNode)] {
				if b.By() == id && b.Value.Job == ref && b.Value.Devices().Len() == r.terms.Needs.DeviceCount() {
					r.bids[bidKey{id, b.Value.Nonce}] = b
				}
			}
		})
	}
	wg.Wait()
	return refused
}

// refusalOf returns what the tenant is told about a node's refusal. The node is not trusted to advise a tenant, so it
// can only choose among the known hints.
func refusalOf(err error) market.Refusal {
	why, _ := wire.WhyNoBid(err)
	r := market.Refusal{Why: fmt.Sprintf("%.200s", why)}
	known := []string{wire.HintTaskMemory, wire.HintLimits, wire.HintTenants}
	if e, ok := errors.AsType[*wire.Error](err); ok && slices.Contains(known, e.Next) {
		r.Advice = e.Next
	}
	return r
}

// bidsFrom returns the number of bids that a node may make. The ranks of a pool do not share a device.
func (r *Round) bidsFrom(id record.NodeID) int {
	switch {
	case r.Kind != PoolRound:
		return len(r.Tasks)
	case r.Tasks[0].SharesNodes():
		return min(max(len(r.Devices[id]), 1), len(r.Tasks))
	}
	return 1
}

// Decide closes a round. It records the result, with a census of all nodes if asked to, and releases the losing bids.
// Each award holds its slot until Release. After market.ErrTie, the caller must call BreakTie and decide again.
func (f *Service) Decide(r *Round, body record.Body, census bool) ([]Award, error) {
	if r.Kind != HeldRound {
		r.Missing = missingBytes(f.warmBytes(body), r.bids)
	}
	res, rec, err := f.closeRound(f.env.Now(), r, census)
	if err != nil || len(res.Awards) == 0 {
		return nil, err
	}
	for id, bids := range rec.Round.Losers() {
		on := r.devicesOf(id, bids)
		f.env.Work.Go(func(ctx context.Context) { f.releaseBids(ctx, id, bids, on) })
	}
	f.record(rec)
	awards := make([]Award, len(res.Awards))
	for i, w := range res.Awards {
		bid := r.bids[bidKey{w.Bid.By, w.Bid.Nonce}]
		awards[i] = Award{w.Task, record.Lease{Bid: bid, Job: w.Task.Job, Shard: w.Task.Shard, Attempt: w.Task.Attempt,
			Rate: w.Rate, Rent: f.rentFor(r.terms, bid, w.Rate), Beacon: r.beacon}}
	}
	return awards, nil
}

// BreakTie draws a round's beacon, which is the hash of the gateway's signature over the current tree head. Bidders and
// keepers cannot predict it, but they can verify it afterwards. After an error the round has no bids, so that Decide
// can close it and its tasks are auctioned again.
func (f *Service) BreakTie(ctx context.Context, r *Round) error {
	head, err := wire.Ask(ctx, f.env.Keepers, wire.Head, wire.HeadRequest{})
	var draw record.Signed[verify.Draw]
	if err == nil {
		draw, err = record.Sign(f.env.Key, verify.Draw{Root: head.Root, Of: r.Tasks[0].Job})
	}
	if err != nil {
		r.bids = nil
		return err
	}
	r.beacon = draw.Ref()
	return nil
}
