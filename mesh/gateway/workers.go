package gateway

import (
	"context"
	"sync"
	"time"

	"idlemesh/mesh/wire"
)

// workers are the goroutines that Run waits for.
type workers struct {
	running sync.WaitGroup

	mu   sync.Mutex
	life context.Context            // Run's; nil before and after it
	idle chan func(context.Context) // to a worker that has nothing to do
}

func (w *workers) open(ctx context.Context) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.life, w.idle = ctx, make(chan func(context.Context))
}

func (w *workers) close() {
	w.mu.Lock()
	w.life = nil
	w.mu.Unlock()
	w.running.Wait()
}

// Go runs f, unless the gateway has stopped.
func (w *workers) Go(f func(context.Context)) {
	w.mu.Lock()
	defer w.mu.Unlock()
	ctx, idle := w.life, w.idle
	if ctx == nil || ctx.Err() != nil {
		return
	}
	select {
	case idle <- f:
	default:
		w.running.Go(func() { runWorker(ctx, f, idle) })
	}
}

// runWorker runs f and what follows within a second: a new goroutine would have to grow its
// stack again, which takes as long as to decide an auction.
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
		for sleep(ctx, d) {
			f(ctx)
		}
	})
}

// sleep reports whether ctx went on for so long.
func sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-time.After(d):
		return true
	case <-ctx.Done():
		return false
	}
}

// retry calls f again, ever more slowly, as long as its error is one that passes.
func retry(ctx context.Context, passes func(error) bool, f func() error) error {
	for wait := 25 * time.Millisecond; ; wait = min(2*wait, time.Second) {
		if err := f(); err == nil || !passes(err) {
			return err
		}
		if !sleep(ctx, wait) {
			return context.Cause(ctx)
		}
	}
}

func isUnavailable(err error) bool { return wire.Is(err, wire.Unavailable) }
