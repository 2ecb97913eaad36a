package client

import (
	"context"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/cenkalti/backoff/v7"

	"idlemesh/mesh/wire"
)

const (
	retryWindow   = 12 * time.Second // long enough for a gateway to restart
	retryInterval = 100 * time.Millisecond
)

// Retry calls f until it returns something other than [wire.Unavailable], for up to 12 seconds. It returns the last
// error of f, which must be idempotent. It waits as long as an overloaded gateway asks, or returns at once if that is
// longer than the time that is left.
func Retry(ctx context.Context, f func() error) error { return retryFor(ctx, retryWindow, f) }

// Outlast is like Retry, but tries for [MaxOutage]. It suits calls about work that has been paid for.
func Outlast(ctx context.Context, f func() error) error { return retryFor(ctx, MaxOutage, f) }

func retryFor(ctx context.Context, window time.Duration, f func() error) error {
	var last error
	// The library's own error is dropped, because callers branch on that of f.
	_, _ = backoff.Retry(ctx, func() (none struct{}, _ error) {
		if last = f(); !wire.Is(last, wire.Unavailable) {
			return none, backoff.Permanent(last)
		}
		wait, _ := wire.RetryAfter(last)
		return none, backoff.RetryAfter(max(wait, retryInterval), last)
	}, backoff.WithMaxElapsedTime(window))
	return last
}

// A submitPause keeps a client from submitting for as long as an overloaded gateway has asked.
type submitPause struct {
	mu     sync.Mutex
	until  time.Time
	reason string
}

// check returns the gateway's refusal with the time that is left, or nil once that is over.
func (p *submitPause) check() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if left := time.Until(p.until); left > 0 {
		return wire.Overloaded(p.reason, left.Truncate(time.Second)+time.Second)
	}
	return nil
}

// observe starts a pause if err asks for one, and returns the error to report. Jitter keeps the clients that were shed
// together from returning together.
func (p *submitPause) observe(err error) error {
	wait, overloaded := wire.RetryAfter(err)
	if !overloaded {
		return err
	}
	wait += rand.N(wait/4 + 1)
	p.mu.Lock()
	defer p.mu.Unlock()
	p.until, p.reason = time.Now().Add(wait), err.Error()
	return wire.Overloaded(p.reason, wait.Truncate(time.Second)+time.Second)
}
