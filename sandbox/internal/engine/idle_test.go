package engine

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestStallingDoesNotLengthenASleep(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var c idleClock
		check := func(when string, want uint64) {
			if got := c.millis(); got != want {
				t.Errorf("%s: idle for %d ms, want %d", when, got, want)
			}
		}
		time.Sleep(time.Hour)
		check("after a stall while the guest computes", 0)
		c.during(3*time.Second, func() {
			time.Sleep(time.Second)
			check("during a sleep", 1000)
			time.Sleep(time.Hour)
			check("during a stalled sleep", 3000)
		})
		c.during(time.Hour, func() { time.Sleep(time.Second) })
		time.Sleep(time.Hour)
		check("after an interrupted wait", 4000)
		c.skip(longestWait, time.Minute)
		c.skip(longestWait, time.Minute)
		check("in a replay", 60_000)
	})
}
