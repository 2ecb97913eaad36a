package client

import (
	"cmp"
	"context"
	"iter"
	"math"
	"slices"

	"idlemesh/ledger/record"
	"idlemesh/mesh/wire"
)

// Watch yields a job's past and future events until the job ends. If output is true, it also streams the tasks' live
// output. It yields an Unavailable error when the job's gateway fails. The caller then calls Watch again, and gets the
// past events again.
func (c *Client) Watch(ctx context.Context, job record.Ref, output bool) iter.Seq2[wire.JobEvent, error] {
	return func(yield func(wire.JobEvent, error) bool) {
		// Each broken watch starts the next one at another gateway, in case this one is cut off from the rest.
		ids := c.gateways()
		skip := int(c.brokenWatches.Load()) % len(ids)
		q := wire.WatchRequest{Job: job, Output: output}
		for e, err := range wire.StreamAny(ctx, c.picker, slices.Concat(ids[skip:], ids[:skip]), wire.Watch, q) {
			if wire.Is(err, wire.Unavailable) {
				c.brokenWatches.Add(1)
			} else if e.Kind == wire.Ended {
				c.brokenWatches.Store(0)
			}
			if !yield(e, err) {
				return
			}
		}
	}
}

// Jobs yields the client's jobs, the newest first.
func (c *Client) Jobs(ctx context.Context, q wire.JobsRequest) iter.Seq2[wire.JobInfo, error] {
	ids := c.gateways()
	if len(ids) == 1 {
		return wire.Stream(ctx, c.endpoint, ids[0], wire.Jobs, q)
	}
	// A gateway can read the labels only of jobs that name it, so the client applies the filter.
	all, left := wire.JobsRequest{Prefix: q.Prefix, Limit: q.Limit}, cmp.Or(q.Limit, wire.DefaultJobsLimit)
	if len(q.Labels) > 0 {
		all.Limit = math.MaxUint32
	}
	return func(yield func(wire.JobInfo, error) bool) {
		for info, err := range wire.StreamAny(ctx, c.picker, ids, wire.Jobs, all) {
			if err != nil {
				yield(info, err)
				return
			}
			if info.Name == "" && info.Labels == nil && len(info.Terms.Gateways()) < len(ids) {
				info = c.fromOwnGateway(ctx, info)
			}
			if !info.HasLabels(q.Labels) {
				continue
			}
			if left--; !yield(info, nil) || left == 0 {
				return
			}
		}
	}
}

// fromOwnGateway asks one of a job's own gateways for its status, which includes the private name and labels. It
// returns the given status if none of them is reachable.
func (c *Client) fromOwnGateway(ctx context.Context, public wire.JobInfo) wire.JobInfo {
	ids := slices.DeleteFunc(public.Terms.Gateways(), c.picker.Down)
	for _, id := range c.picker.Order(ids) {
		var full wire.JobInfo
		err := c.picker.Call(ctx, id, func(ctx context.Context, id record.NodeID) (err error) {
			full, err = wire.Call(ctx, c.endpoint, id, wire.Jobs, wire.JobsRequest{Prefix: public.Job.String()})
			return err
		})
		if err == nil {
			return full
		}
	}
	return public
}

// Tasks yields a job's tasks by shard.
func (c *Client) Tasks(ctx context.Context, job record.Ref) iter.Seq2[wire.TaskInfo, error] {
	return wire.StreamAny(ctx, c.picker, c.gateways(), wire.Tasks, wire.JobQuery{Job: job})
}

// Cancel cancels a job and returns once the cancellation is in the ledger. Work done so far is charged. Cancelling a
// job that has ended or is already cancelled has no effect. If no gateway is reachable, use Reclaim.
func (c *Client) Cancel(ctx context.Context, job record.Ref) error {
	c.reportDeliveries(ctx, job, reportTimeout) // The gateway compares them when it settles the job.
	s, err := record.Sign(c.key, record.Cancel{Job: job})
	if err == nil {
		_, err = wire.CallAny(ctx, c.picker, c.gateways(), wire.Cancel, wire.CancelRequest{Cancel: s})
	}
	return err
}

// Call sends a request to a service job and returns the response. After an Unavailable error the request may or may not
// have run. If a gateway failed, the next call uses another.
//
// The provider of a checked job signs each response, and Call returns an Unverified error in place of one that differs.
// The client reports the signatures to the job's gateways, which compare them with the trace.
//
// A call to a durable service takes effect exactly once, and Call waits while the service moves. Concurrent calls are
// in flight together. If ctx is cancelled first, the call may still take effect. If the service cannot continue from
// this client's calls, Call returns an OrderError.
func (c *Client) Call(ctx context.Context, job record.Ref, data []byte) ([]byte, error) {
	in, err := c.inboxOf(ctx, job)
	if err != nil {
		return nil, err
	}
	if in.isDurable {
		return c.callDurable(ctx, job, in, data)
	}
	if response, done, err := c.callDirect(ctx, job, in, data); done {
		return response, err
	}
	rep, err := callJobGateway(ctx, c, job, wire.Request, wire.ServiceRequest{Job: job, Data: data, Signed: in.signed})
	if err != nil {
		return nil, err
	}
	return c.accept(in, nil, data, rep)
}

// callJobGateway invokes an RPC through withJobGateway.
func callJobGateway[Q, R any](
	ctx context.Context, c *Client, job record.Ref, v wire.RPC[Q, R], q Q,
) (r R, err error) {
	err = c.withJobGateway(ctx, job, func(ctx context.Context, id record.NodeID) (err error) {
		r, err = wire.Call(ctx, c.endpoint, id, v, q)
		return err
	})
	return r, err
}

// WhyWaiting says why tasks of one of the caller's jobs have no provider now. It returns "" if none waits.
func (c *Client) WhyWaiting(ctx context.Context, job record.Ref) (why string, _ error) {
	err := c.withJobGateway(ctx, job, func(ctx context.Context, id record.NodeID) error {
		for rep, err := range wire.Stream(ctx, c.endpoint, id, wire.WhyWaiting, wire.JobQuery{Job: job}) {
			if err != nil {
				return err
			}
			why = rep.Why
		}
		return nil
	})
	return why, err
}

// withJobGateway runs a request that only a job's own gateways can pass on to its provider. It moves to another gateway
// only when the request is known not to have reached the provider.
func (c *Client) withJobGateway(
	ctx context.Context, job record.Ref, f func(context.Context, record.NodeID) error,
) error {
	ids, err := c.gatewaysOf(ctx, job)
	if err != nil {
		return err
	}
	if len(ids) == 1 {
		return f(ctx, ids[0])
	}
	for _, id := range c.picker.Order(ids) {
		err = c.picker.Call(ctx, id, f)
		if !wire.Has(err, wire.NotJobsGateway) {
			break
		}
	}
	return err
}

// IsElasticPool reports whether a job was submitted with Request.Elastic, so that its first task has its result. It
// returns false if the job's body cannot be read.
func (c *Client) IsElasticPool(ctx context.Context, terms record.Job) bool {
	if terms.Shards < 2 || terms.Retries == 0 || terms.Needs.Near == (record.NodeID{}) {
		return false
	}
	body, err := c.Body(ctx, terms)
	return err == nil && body.Pool
}
