package clock_test

import (
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/mesh/internal/clock"
)

func TestJumpIsHeldBackUntilItIsAccepted(t *testing.T) {
	for _, jump := range []time.Duration{time.Hour, -time.Hour} {
		synctest.Test(t, func(t *testing.T) {
			var offset time.Duration
			c := clock.New(func() time.Time { return time.Now().Add(offset) })
			expect := func(when string, want time.Duration, detached bool) {
				t.Helper()
				time.Sleep(time.Minute)
				if time.Until(c.Now()) != want || c.Detached() != detached {
					t.Errorf("%s: off by %v and detached %v, want %v and %v", when, time.Until(c.Now()), c.Detached(), want, detached)
				}
			}
			offset = 2 * time.Second
			expect("after a small step", offset, false)
			offset += jump
			expect("after a jump", 2*time.Second, true)
			if len(c.Jumped()) != 1 {
				t.Error("the jump was not signalled")
			}
			offset = 0
			expect("after the jump is undone", 0, false)
			offset = jump
			c.Set(c.System())
			expect("after the jump is accepted", jump, false)
		})
	}
}

func TestAgreed(t *testing.T) {
	for _, c := range []struct {
		seconds      []int64
		quorum, want int64 // want is zero if there is no agreement
	}{
		{[]int64{100, 86400, 101}, 2, 101},
		{[]int64{1, 100, 102, 104, 9000}, 3, 102},
		{[]int64{100, 131}, 2, 0},
		{[]int64{100}, 2, 0},
		{nil, 1, 0},
	} {
		var times []time.Time
		for _, s := range c.seconds {
			times = append(times, time.Unix(s, 0))
		}
		if got, ok := clock.Agreed(times, int(c.quorum)); ok != (c.want != 0) || ok && got.Unix() != c.want {
			t.Errorf("Agreed(%v, %d) = %d, %v, want %d", c.seconds, c.quorum, got.Unix(), ok, c.want)
		}
	}
}
