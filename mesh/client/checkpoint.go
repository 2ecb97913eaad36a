package client

import (
	"cmp"
	"context"
	"slices"

	"idlemesh/ledger/record"
	"idlemesh/mesh/wire"
)

// CancelAfterStep cancels a job once each task with a step function has finished its current step and uploaded a
// snapshot, however long that takes. Checkpoints then returns all the work that is billed. If ctx ends during the wait,
// the gateway still cancels the job. A call of Cancel cuts the wait short.
func (c *Client) CancelAfterStep(ctx context.Context, job record.Ref) error {
	return c.finish(ctx, job, false)
}

// Stop ends a job early, and the job counts as a success; see wire.JobInfo.Stopped. It waits for the tasks' current
// steps as CancelAfterStep does.
func (c *Client) Stop(ctx context.Context, job record.Ref) error {
	return c.finish(ctx, job, true)
}

// finish ends a job after its tasks' current steps, as a success if stop is set. It ends the job without that wait if
// the job's own gateway is unreachable.
func (c *Client) finish(ctx context.Context, job record.Ref, stop bool) error {
	c.reportDeliveries(ctx, job, reportTimeout)
	s, err := record.Sign(c.key, record.Cancel{Job: job})
	if err != nil {
		return err
	}
	_, err = wire.CallAny(ctx, c.picker, c.gateways(), wire.FinishJob, wire.FinishRequest{Cancel: s, Stop: stop})
	supervisorIsAway := wire.Has(err, wire.NotJobsGateway)
	if !supervisorIsAway {
		return err
	}
	rpc := wire.Cancel
	if stop {
		rpc = wire.StopJob
	}
	_, err = wire.CallAny(ctx, c.picker, c.gateways(), rpc, wire.CancelRequest{Cancel: s})
	return err
}

// Checkpoints returns the latest snapshot of each of a job's tasks that has one and has not succeeded, by shard.
// Package checkpoint turns a snapshot into outputs.
func (c *Client) Checkpoints(ctx context.Context, job wire.JobInfo) (map[uint32]record.Snapshot, error) {
	// Each gateway has only the snapshots that it received while it supervised the job.
	ids := job.Terms.Gateways()
	if !job.Terms.Replicated() { // A delegate that the terms do not name may have adopted the job.
		ids = append(ids, slices.DeleteFunc(c.gateways(), job.Terms.HasGateway)...)
	}
	latest := map[uint32]record.Snapshot{}
	var failed error
	for _, id := range ids {
		err := c.picker.Call(ctx, id, func(ctx context.Context, id record.NodeID) error {
			for x, err := range wire.Stream(ctx, c.endpoint, id, wire.Checkpoints, wire.JobQuery{Job: job.Job}) {
				if err != nil {
					return err
				}
				if x.Shard < job.Terms.Shards && x.Snapshot.Used.Fuel >= latest[x.Shard].Used.Fuel {
					latest[x.Shard] = x.Snapshot
				}
			}
			return nil
		})
		// A standby that runs without the gateway role has no snapshots.
		if id == job.Terms.Delegate || job.Terms.HasGateway(id) && !wire.IsUnknownRPC(err) {
			failed = cmp.Or(failed, err)
		}
	}
	if len(latest) > 0 {
		return latest, nil
	}
	return latest, failed
}

// Metrics returns a sample of the values that a task's latest attempt has reported with guest.Metric. The task's
// provider has them while the task runs, and for some minutes after that.
func (c *Client) Metrics(ctx context.Context, job record.Ref, shard uint32) ([]wire.Series, error) {
	rep, err := callJobGateway(ctx, c, job, wire.Metrics, wire.MetricsRequest{Job: job, Shard: shard})
	return rep.Series, err
}
