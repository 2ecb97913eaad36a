package client

import (
	"context"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/delay"
	"idlemesh/mesh/internal/sniff"
	"idlemesh/mesh/wire"
)

// chooseExactness restricts a job that computes on a device to exact ones, unless too few of them match. The
// tenant signs that choice, so no provider can claim a tolerance for itself.
func (c *Client) chooseExactness(ctx context.Context, r *Request) {
	isForced := r.Exact || r.Verify
	// A job that never goes to the open market runs on the tenant's own nodes, whatever they are.
	allowsInexact := r.Overflow < 0
	if !r.Exact && (!sniff.UsesDevice(r.Module) || allowsInexact && !isForced) {
		return
	}
	exact := *r
	exact.Needs.Features |= record.ExactFeatures
	matches := c.matches(ctx, exact)
	if isForced && !matches {
		c.awaitSelfTest(ctx, r.Progress)
	}
	if isForced || matches {
		*r = exact
	}
}

// awaitSelfTest has the gateway's own GPUs tested, if the client is their owner. In single-node mode, they are tested
// only for a job that needs it. Any error ends the wait, and the submission then says why no device matches.
func (c *Client) awaitSelfTest(ctx context.Context, progress func(what string, done, total int64)) {
	const pollInterval = 50 * time.Millisecond
	for {
		rep, err := wire.Call(ctx, c.endpoint, c.Gateway(), wire.SelfTest, wire.StatusRequest{})
		if err != nil || !rep.IsPending || !delay.Sleep(ctx, pollInterval) {
			return
		}
		if progress != nil {
			progress("self-test", 0, 0)
		}
	}
}

// matches reports whether enough nodes could run a request now or once they are free. An error counts as a match, and
// is left to the submission.
func (c *Client) matches(ctx context.Context, r Request) bool {
	ids, q, err := c.quoteOfTerms(r)
	if err != nil {
		return true
	}
	rep, err := wire.CallAny(ctx, c.picker, ids, wire.Quote, q)
	needed := uint32(1)
	if r.Pool {
		needed = r.Shards
	}
	return err != nil || rep.Auction.Fit >= needed
}
