package transport

import (
	"context"
	"time"
)

// An attempt dials one candidate address or transport. A non-nil error has type dialErrors.
type attempt func(context.Context) (dialResult, error)

// race starts the attempts in order and returns the first connection that succeeds (Happy Eyeballs). Each attempt
// starts after the given delay, or as soon as another attempt fails. All attempts have finished when race returns.
func race(ctx context.Context, delay time.Duration, tries []attempt) (dialResult, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	type result struct {
		dialResult
		err error
	}
	var (
		won     dialResult
		errs    dialErrors
		results = make(chan result)
		next    = time.NewTimer(0)
		running int
	)
	defer next.Stop()
	for running > 0 || len(tries) > 0 {
		select {
		case <-next.C:
			try := tries[0]
			running, tries = running+1, tries[1:]
			go func() { // the loop waits for this goroutine's result
				f, err := try(ctx)
				results <- result{f, err}
			}()
			if len(tries) > 0 {
				next.Reset(delay)
			}
		case r := <-results:
			running--
			switch {
			case r.err != nil:
				errs = append(errs, r.err.(dialErrors)...)
				if len(tries) > 0 {
					next.Reset(0)
				}
			case won.conn == nil:
				won, tries = r.dialResult, nil
				next.Stop()
				cancel()
			default:
				_ = r.conn.CloseWithError(0, "another path was faster")
			}
		}
	}
	if won.conn != nil {
		return won, nil
	}
	return dialResult{}, errs
}
