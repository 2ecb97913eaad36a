package gateway

import (
	"context"
	"sync"
	"time"

	"idlemesh/mesh/delay"
	"idlemesh/mesh/wire"
)

// The workers type is a pool of background goroutines. Gateway.Run waits for them before it returns.
type workers struct {
	running sync.WaitGroup

	mu   sync.Mutex
	ctx  context.Context            // Run's context; nil when Run is not active
	idle chan func(context.Context) // hands a function to an idle worker
}

func (w *workers) open(ctx context.Context) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.ctx, w.idle = ctx, make(chan func(context.Context))
}

func (w *workers) close() {
	w.mu.Lock()
	w.ctx = nil
	w.mu.Unlock()
	w.running.Wait()
}

// Go runs f, unless the gateway has stopped.
func (w *workers) Go(f func(context.Context)) {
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

func (w *workers) every(d time.Duration, f func(context.Context)) {
	w.Go(func(ctx context.Context) {
		for delay.Sleep(ctx, d) {
			f(ctx)
		}
	})
}

// retry calls f with exponential backoff for as long as it returns a retryable error.
func retry(ctx context.Context, retryable func(error) bool, f func() error) error {
	for wait := 25 * time.Millisecond; ; wait = min(2*wait, time.Second) {
		if err := f(); err == nil || !retryable(err) {
			return err
		}
		if !delay.Sleep(ctx, wait) {
			return context.Cause(ctx)
		}
	}
}

func isUnavailable(err error) bool { return wire.Is(err, wire.Unavailable) }
