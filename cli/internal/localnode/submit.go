package localnode

import (
	"context"
	"fmt"
	"time"

	"idlemesh/mesh/client"
	"idlemesh/mesh/delay"
	"idlemesh/mesh/wire"
)

// Submit uploads and submits a job, retrying as needed. The job is signed once, so retries cannot create duplicates.
func Submit(ctx context.Context, cl *client.Client, r client.Request) (wire.Admitted, error) {
	return SubmitWaiting(ctx, cl, r, nil)
}

// SubmitWaiting is like Submit, but if notify is not nil, it waits for an overloaded gateway until the job would
// expire. It calls notify before each wait.
func SubmitWaiting(
	ctx context.Context, cl *client.Client, r client.Request, notify func(reason error, wait time.Duration),
) (a wire.Admitted, err error) {
	var job client.Signed
	err = client.Retry(ctx, func() (err error) {
		job, err = cl.Prepare(ctx, r)
		return err
	})
	if err != nil {
		return a, fmt.Errorf("submit: %w", err)
	}
	err = client.Retry(ctx, func() (err error) {
		for {
			a, err = cl.Send(ctx, job)
			wait, overloaded := wire.RetryAfter(err)
			if !overloaded || notify == nil || time.Until(job.Job.Value.Expires.Time()) <= wait {
				return err
			}
			notify(err, wait)
			if !delay.Sleep(ctx, wait) {
				return context.Cause(ctx)
			}
		}
	})
	if cl.NamesRemovedGateway(ctx, job, err) {
		return SubmitWaiting(ctx, cl, r, notify)
	}
	return a, err
}
