package fleet

import (
	"context"
	"fmt"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/delay"
	"idlemesh/mesh/humanize"
	"idlemesh/mesh/market"
	"idlemesh/mesh/wire"
)

const (
	// preflightPoll is the interval at which a gateway that has just started looks for a provider that fits.
	preflightPoll = 250 * time.Millisecond
	// maxMemoryQueries is the most providers that are asked whether a task fits. With more, one is assumed to.
	maxMemoryQueries = 32
)

// Preflight returns a NoMatch error as its first result if no provider would ever take a tenant's job. A provider that
// is busy, or that does not respond, may still take it.
func (f *Service) Preflight(ctx context.Context, tenant record.NodeID, q wire.PreflightRequest) (*wire.Error, error) {
	return f.quotes.preflight(ctx, tenant, q)
}

// preflight returns the refusal that the current providers would give a job, or nil. With q.Wait, it polls until the
// refusal is gone or is final. The second result is an error that has prevented an answer.
func (u *quoter) preflight(ctx context.Context, tenant record.NodeID, q wire.PreflightRequest) (*wire.Error, error) {
	t, err := u.quotedTask(ctx, q.Quote)
	if err != nil {
		return nil, err
	}
	for {
		p, holdsNodes := u.book.prospectFor(tenant, t)
		// The market's prices and limits do not apply to the nodes that a tenant owns or has reserved.
		if holdsNodes {
			return nil, nil
		}
		refusal := u.checkTaskMemory(ctx, p.Nodes, t.Terms.Limits.Memory)
		if refusal == nil {
			refusal = u.checkLimits(ctx, p.Nodes, t.Terms.Limits, q.Blobs)
		}
		if p.NoMatch != nil {
			refusal = &wire.Error{Code: wire.NoMatch, Text: p.NoMatch.Error(), Next: p.NoMatch.Advice()}
		}
		if refusal == nil || p.Final || !q.Wait {
			return refusal, nil
		}
		if !delay.Sleep(ctx, preflightPoll) {
			return nil, ctx.Err()
		}
	}
}

// PreflightPool returns a NoMatch error as its first result if some providers fit a pool, but fewer than it has tasks.
// It leaves a pool whose tasks may share nodes to the auction.
func (f *Service) PreflightPool(
	ctx context.Context, tenant record.NodeID, q wire.PreflightRequest,
) (*wire.Error, error) {
	t, err := f.quotes.quotedTask(ctx, q.Quote)
	if err != nil || t.SharesNodes() {
		return nil, err
	}
	for {
		p, _ := f.quotes.book.prospectFor(tenant, t)
		size, fit := int(q.Quote.Terms.Shards), len(p.Nodes)
		isFinal := p.Final || !q.Wait
		switch {
		case fit >= size, fit == 0 && isFinal:
			return nil, nil
		case isFinal:
			return &wire.Error{Code: wire.NoMatch, Next: market.SmallerPool(fit),
				Text: fmt.Sprintf("a pool of %d wants as many nodes, and only %d would fit", size, fit)}, nil
		case !delay.Sleep(ctx, preflightPoll):
			return nil, ctx.Err()
		}
	}
}

// checkTaskMemory returns an error if each of the nodes says that it grants a task less memory. Adverts do not say.
func (u *quoter) checkTaskMemory(ctx context.Context, nodes []record.NodeID, memory uint64) *wire.Error {
	if len(nodes) == 0 || len(nodes) > maxMemoryQueries {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, BidTimeout)
	defer cancel()
	var most uint64
	for _, id := range nodes {
		rep, err := wire.Call(ctx, u.env.Open, id, wire.TaskMemory, wire.Ack{})
		if err != nil || rep.Bytes >= memory {
			return nil
		}
		most = max(most, rep.Bytes)
	}
	need, granted := humanize.Sizes(memory, most)
	return &wire.Error{Code: wire.NoMatch,
		Text: fmt.Sprintf("no provider fits: the job needs %s of memory for its module and its output files, "+
			"but no node grants a task more than %s (--memory %s)", need, granted, humanize.SizeFlag(most)),
		Next: wire.HintTaskMemory}
}

// checkLimits returns an error if each of the nodes says that its owner's limits would never allow a task.
func (u *quoter) checkLimits(
	ctx context.Context, nodes []record.NodeID, limits record.Limits, blobs []record.Blob,
) *wire.Error {
	if len(nodes) == 0 || len(nodes) > maxMemoryQueries {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, BidTimeout)
	defer cancel()
	sizeFor := u.book.taskSizes(blobs)
	var refusal error
	for _, id := range nodes {
		_, refusal = wire.Call(ctx, u.env.Open, id, wire.Fits, wire.FitRequest{Limits: limits, Size: sizeFor(id)})
		if !wire.Is(refusal, wire.Denied) {
			return nil
		}
	}
	return &wire.Error{Code: wire.NoMatch, Text: "no provider fits: " + refusal.Error(), Next: wire.HintLimits}
}
