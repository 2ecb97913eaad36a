// Package interrupt lets Ctrl-C end either a whole command or one step of it. It is safe for concurrent use.
package interrupt

import (
	"context"
	"os"
	"os/signal"
	"sync"
	"sync/atomic"
	"syscall"
)

// stepKey is the context key of the pointer to the running step's cancel function.
type stepKey struct{}

// NotifyContext returns a context that SIGTERM cancels, and so does Ctrl-C outside a Step. It then restores the default
// handlers, so that a second signal kills a command that is stuck.
func NotifyContext(parent context.Context) (ctx context.Context, stop func()) {
	step := new(atomic.Pointer[context.CancelFunc])
	ctx, cancel := context.WithCancel(context.WithValue(parent, stepKey{}, step))
	signals := make(chan os.Signal, 1)
	signal.Notify(signals, os.Interrupt, syscall.SIGTERM)
	var listener sync.WaitGroup
	listener.Go(func() {
		defer signal.Stop(signals)
		for ctx.Err() == nil {
			select {
			case <-ctx.Done():
			case s := <-signals:
				if cancelStep := step.Swap(nil); cancelStep != nil && s == os.Interrupt {
					(*cancelStep)()
				} else {
					cancel()
				}
			}
		}
	})
	return ctx, func() { cancel(); listener.Wait() }
}

// Step returns a context that the next Ctrl-C cancels instead of the command's, until done is called. Steps must not
// overlap.
func Step(parent context.Context) (ctx context.Context, done func()) {
	ctx, cancel := context.WithCancel(parent)
	step, ok := ctx.Value(stepKey{}).(*atomic.Pointer[context.CancelFunc])
	if !ok {
		return ctx, cancel
	}
	step.Store(&cancel)
	return ctx, func() { step.Store(nil); cancel() }
}
