package client

import (
	"context"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/wire"
)

// orderLifetime is how long an order pays for checks. It outlasts the slowest check and its wait in the queue.
const orderLifetime = 48 * time.Hour

// CheckJob has a job's gateway check every retained result that has no verdict, and returns once Checks has the new
// verdicts. The tenant pays a result's price once more if the result is right, and is refunded if it is wrong. The
// progress callback may be nil. The checks go on if ctx is cancelled. CheckJob does not
// wait for a check that lacks its evidence or a checker.
func (c *Client) CheckJob(ctx context.Context, job wire.JobInfo, progress func(wire.CheckProgress)) error {
	order, err := record.Sign(c.key, record.CheckOrder{Job: job.Job, Expires: record.At(c.now().Add(orderLifetime))})
	if err != nil {
		return err
	}
	for _, gateway := range job.Terms.Gateways() {
		if err = c.checkOn(ctx, gateway, order, progress); !wire.Is(err, wire.Unavailable) {
			break
		}
	}
	return err
}

func (c *Client) checkOn(
	ctx context.Context, gateway record.NodeID, order record.Signed[record.CheckOrder], progress func(wire.CheckProgress),
) error {
	for p, err := range wire.Stream(ctx, c.endpoint, gateway, wire.CheckJob, wire.CheckRequest{Order: order}) {
		if err != nil {
			return err
		}
		if progress != nil {
			progress(p)
		}
	}
	return nil
}
