package transport

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// The clock is virtual, so the times are exact.
func TestThrottleSharesItsLimitAndLetsSmallMessagesPass(t *testing.T) {
	const limit, streams, period = 1_250_000, 64, 10 * time.Second
	synctest.Test(t, func(t *testing.T) {
		th := newThrottle()
		th.setLimit(limit)
		ctx, cancel := context.WithTimeout(t.Context(), period)
		defer cancel()
		var passed [streams]int
		var wg sync.WaitGroup
		for i := range streams {
			wg.Go(func() {
				for n := th.portion(1 << 20); ctx.Err() == nil; passed[i] += n {
					th.pass(ctx, n)
				}
			})
		}
		time.Sleep(period / 2)
		began := time.Now()
		th.pass(ctx, smallMessage)
		if waited := time.Since(began); waited > 0 {
			t.Errorf("a small message waited for %v", waited)
		}
		if rate := th.rate(); rate < limit*98/100 || rate > limit*102/100 {
			t.Errorf("the rate is %d, want %d", rate, limit)
		}
		wg.Wait()
		for i, n := range passed {
			if share := limit * int(period.Seconds()) / streams; n < share*3/4 || n > share*5/4 {
				t.Errorf("stream %d passed %d bytes, and its share is %d", i, n, share)
			}
		}
	})
}

func TestSmallMessagesCannotEvadeTheLimit(t *testing.T) {
	const limit, seconds = 125_000, 10
	synctest.Test(t, func(t *testing.T) {
		th := newThrottle()
		th.setLimit(limit)
		began := time.Now()
		for range limit * seconds / 1000 {
			th.pass(t.Context(), 1000)
		}
		if took := time.Since(began); took < seconds*time.Second {
			t.Errorf("the data of %d seconds passed in %v", seconds, took)
		}
	})
}
