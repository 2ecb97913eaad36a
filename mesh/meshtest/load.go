package meshtest

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/transport"
	"idlemesh/mesh/wire"
)

// A Load is an open-loop workload of two tenants that submit the same job.
type Load struct {
	Request       client.Request
	Modest, Heavy *client.Client
	// Endpoint has the key of Heavy. Its jobs are sent through it, so that they ignore the gateway's retry times.
	Endpoint *transport.Endpoint
	// ModestRate is the modest tenant's jobs per second.
	ModestRate float64
}

// A LoadResult describes one period of a Load.
type LoadResult struct {
	Offered float64       // submissions of the heavy tenant per second that got a reply
	Goodput float64       // settled jobs of both tenants per second
	P95     time.Duration // of the modest tenant's jobs, from submission to end
	Shed    int           // submissions of the heavy tenant that were refused with a retry time
}

// Run applies the load for a period, with the given jobs per second from the heavy tenant. Any failure other than the
// shedding of those jobs fails the test.
func (l Load) Run(tb testing.TB, heavyRate float64, period time.Duration) (r LoadResult) {
	tb.Helper()
	ctx, begin := tb.Context(), time.Now()
	var mu sync.Mutex
	var took []time.Duration
	var tenants sync.WaitGroup
	tenants.Go(func() {
		Pace(l.ModestRate, period, func() {
			begin := time.Now()
			if err := RunJob(ctx, l.Modest, l.Request); err != nil {
				tb.Errorf("the modest tenant's job: %v", err)
			}
			mu.Lock()
			defer mu.Unlock()
			took = append(took, time.Since(begin))
		})
	})
	Pace(heavyRate, period, func() {
		s, err := l.Heavy.Prepare(ctx, l.Request)
		if err == nil {
			_, err = wire.Call(ctx, l.Endpoint, s.Job.Value.Delegate, wire.Submit, wire.JobRequest{Job: s.Job, Body: s.Body})
		}
		mu.Lock()
		defer mu.Unlock()
		r.Offered += 1 / period.Seconds()
		if _, shed := wire.RetryAfter(err); shed {
			r.Shed++
		} else if err != nil && !tb.Failed() {
			tb.Errorf("the heavy tenant's job: %v", err)
		}
	})
	tenants.Wait()
	for e, err := range l.Modest.Entries(ctx, wire.QueryRequest{Kind: record.TypeSettle, Reverse: true}) {
		if err != nil {
			tb.Fatal(err)
		}
		if e.Time < record.At(begin) {
			break
		}
		if e.Time < record.At(begin.Add(period)) {
			r.Goodput += 1 / period.Seconds()
		}
	}
	slices.Sort(took)
	r.P95 = took[len(took)*95/100]
	return r
}

// maxPaced limits the calls that Pace has in progress.
const maxPaced = 512

// Pace calls f at a rate per second for a period, each time in a new goroutine, and waits for the calls. If it falls
// behind, it catches up within the period, but not afterwards.
func Pace(rate float64, period time.Duration, f func()) {
	var calls sync.WaitGroup
	defer calls.Wait()
	slots, begin := make(chan struct{}, maxPaced), time.Now()
	for i := 0.0; i < rate*period.Seconds() && time.Since(begin) < period; i++ {
		time.Sleep(time.Until(begin.Add(time.Duration(i / rate * float64(time.Second)))))
		slots <- struct{}{}
		calls.Go(func() {
			f()
			<-slots
		})
	}
}

// RunJob submits a job and waits for its end. It returns an error unless the job has finished.
func RunJob(ctx context.Context, c *client.Client, r client.Request) error {
	in, err := c.Submit(ctx, r)
	if err != nil {
		return err
	}
	return client.Retry(ctx, func() error {
		for e, err := range c.Watch(ctx, in.Job, false) {
			if err != nil {
				return err
			}
			if e.Kind == wire.Ended && e.Reason != record.Finished {
				return fmt.Errorf("job %s ended as %v: %v", in.Job.JobID(), e.Reason, e.Err)
			}
		}
		return nil
	})
}
