// Package work runs a gateway's background goroutines, periodic tasks and retries.
package work

import (
	"context"
	"sync"
	"time"

	"idlemesh/mesh/delay"
)

// A Pool runs functions on background goroutines between Open and Close. The zero value is closed. A Pool is safe for
// concurrent use.
type Pool struct {
	running sync.WaitGroup

	mu   sync.Mutex
	ctx  context.Context            // nil while the pool is closed
	idle chan func(context.Context) // hands a function to an idle worker
}

// Open makes the pool accept functions, and pass ctx to them.
func (w *Pool) Open(ctx context.Context) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.ctx, w.idle = ctx, make(chan func(context.Context))
}

// Close makes the pool drop new functions, and waits for the running ones.
func (w *Pool) Close() {
	w.mu.Lock()
	w.ctx = nil
	w.mu.Unlock()
	w.running.Wait()
}

// Go runs f, unless the pool is closed or its context is cancelled.
func (w *Pool) Go(f func(context.Context)) {
	w.mu.Lock()
	defer w.mu.Unlock()
	ctx, idle := w.ctx, w.idle
	if ctx == nil || ctx.Err() != nil {
		return
	}
	select {
	case idle <- f:
	default:
		w.running.Go(func() { runWorker(ctx, f, idle) })
	}
}

// runWorker runs f, then any further functions that it receives, until it has been idle for a second. Goroutines are
// reused to avoid the cost of growing a new stack, which is as high as the cost of an auction.
func runWorker(ctx context.Context, f func(context.Context), next <-chan func(context.Context)) {
	for {
		f(ctx)
		select {
		case f = <-next:
		case <-time.After(time.Second):
			return
		case <-ctx.Done():
			return
		}
	}
}

// Every returns a loop that calls f after each pause of d, until its context is cancelled.
func Every(d time.Duration, f func(context.Context)) func(context.Context) {
	return func(ctx context.Context) {
		for delay.Sleep(ctx, d) {
			f(ctx)
		}
	}
}

// All runs the functions concurrently and waits for them.
func All(ctx context.Context, list ...func(context.Context)) {
	var wg sync.WaitGroup
	for _, f := range list {
		wg.Go(func() { f(ctx) })
	}
	wg.Wait()
}

// Retry calls f with exponential backoff for as long as it returns a retryable error.
func Retry(ctx context.Context, retryable func(error) bool, f func() error) error {
	return delay.Retry(ctx, delay.Backoff(25*time.Millisecond, time.Second), retryable, f)
}
