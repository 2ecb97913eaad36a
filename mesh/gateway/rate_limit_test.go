package gateway

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"
)

// The limiter allows a full burst at once and then one event per interval. If the context's deadline is nearer than
// the next event, it waits for the deadline and returns the context's cause.
func TestEventLimiter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, begin := newEventLimiter(), time.Now()
		for range burst + 2 {
			if err := l.wait(t.Context()); err != nil {
				t.Fatal(err)
			}
		}
		if got, want := time.Since(begin), 2*eventInterval; got != want {
			t.Errorf("a burst and two more events took %v, want %v", got, want)
		}
		cause := errors.New("time limit reached")
		ctx, cancel := context.WithTimeoutCause(t.Context(), eventInterval/2, cause)
		defer cancel()
		if err := l.wait(ctx); !errors.Is(err, cause) {
			t.Errorf("got %v, want the context's cause", err)
		}
	})
}
