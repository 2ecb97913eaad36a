package client

import (
	"context"

	"idlemesh/ledger/record"
	"idlemesh/mesh/wire"
)

// OpenDraws returns a provider's leases that were drawn, or selected for a check, and whose pay still waits for the
// provider's evidence or for the verdict. The oldest comes first.
func (c *Client) OpenDraws(ctx context.Context, provider record.NodeID) ([]wire.OpenDraw, error) {
	return wire.OpenDrawsOf(ctx, c.keepers, provider, false)
}

// Undelivered returns a provider's leases that were selected for a check, and for which it still owes the evidence.
func (c *Client) Undelivered(ctx context.Context, provider record.NodeID) ([]wire.OpenDraw, error) {
	return wire.OpenDrawsOf(ctx, c.keepers, provider, true)
}

// MayOweDelivery reports whether a provider may still have to upload evidence for a check. It may if it has an
// undelivered lease, or a recent lease that has not been settled and so may still be selected for a check.
func (c *Client) MayOweDelivery(ctx context.Context, provider record.NodeID) (bool, error) {
	const recentEntries = 256
	hasEnded := map[record.Ref]bool{}
	for e, err := range c.Entries(ctx, wire.QueryRequest{Node: provider, Reverse: true, Limit: recentEntries}) {
		switch v := e.Value; {
		case err != nil:
			return false, err
		case v.Settle != nil:
			hasEnded[v.Settle.Receipt.Value.Lease] = true
		case v.Cut != nil:
			hasEnded[v.Cut.Lease] = true
		case v.Lease != nil && !hasEnded[v.Lease.Ref()]:
			return true, nil
		}
	}
	undelivered, err := c.Undelivered(ctx, provider)
	return len(undelivered) > 0, err
}

// EndAbandonedDraws ends the checks of a job that its gateways have left without a verdict for too long, and returns
// their number. It records the default verdict, which refunds work whose evidence was never delivered. It needs no
// gateway.
func (c *Client) EndAbandonedDraws(ctx context.Context, job record.Ref) (ended int, _ error) {
	found, err := c.Checks(ctx, job)
	if err != nil {
		return 0, err
	}
	for _, d := range found.Open {
		if !d.IsAbandoned(record.At(c.now())) {
			continue
		}
		switch _, err := c.Append(ctx, d.DefaultVerdict()); {
		case err == nil:
			ended++
		case !wire.Is(err, wire.Denied): // Another party was faster, or the ledger's time is behind this clock.
			return ended, err
		}
	}
	return ended, nil
}
