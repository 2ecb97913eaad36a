// Package delay provides waits that a context can cancel, and exponential backoff.
package delay

import (
	"context"
	"time"

	"github.com/cenkalti/backoff/v7"
)

// Sleep waits for d and returns true, or returns false as soon as ctx is done.
func Sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-time.After(d):
		return true
	case <-ctx.Done():
		return false
	}
}

// Backoff returns pauses that double from first up to most. They have no jitter, so that a simulation is repeatable.
// The result is not safe for concurrent use.
func Backoff(first, most time.Duration) *backoff.ExponentialBackOff {
	return &backoff.ExponentialBackOff{InitialInterval: first, MaxInterval: most, Multiplier: 2}
}

// Retry calls f for as long as it returns a retryable error. It returns the last result of f, or the context's cause if
// ctx ends first.
func Retry(ctx context.Context, pauses backoff.BackOff, retryable func(error) bool, f func() error) error {
	_, err := backoff.Retry(ctx, func() (none struct{}, _ error) {
		err := f()
		if err != nil && !retryable(err) {
			err = backoff.Permanent(err)
		}
		return none, err
	}, backoff.WithBackOff(pauses), backoff.WithMaxElapsedTime(0))
	return backoff.LastError(err)
}
