package gateway

import (
	"context"
	"time"

	"golang.org/x/time/rate"

	"idlemesh/mesh/delay"
)

// An eventLimiter is a token bucket for the events of one run. It bounds the gateway time that a chatty guest or a
// dishonest provider can consume. Excess events are not dropped: the stream's flow control holds them back.
type eventLimiter struct{ bucket *rate.Limiter }

const (
	burst         = 1024                 // events allowed at once; more than an honest provider queues
	eventInterval = 5 * time.Millisecond // minimum average time between events
)

func newEventLimiter() eventLimiter {
	return eventLimiter{rate.NewLimiter(rate.Every(eventInterval), burst)}
}

// The wait method blocks until the next event is allowed. If ctx ends first, it returns context.Cause(ctx).
//
// It does not use rate.Limiter.Wait, which would lose that cause: Wait returns its own error immediately if the
// context's deadline would pass during the delay.
func (l eventLimiter) wait(ctx context.Context) error {
	if d := l.bucket.Reserve().Delay(); d > 0 && !delay.Sleep(ctx, d) {
		return context.Cause(ctx)
	}
	return nil
}
