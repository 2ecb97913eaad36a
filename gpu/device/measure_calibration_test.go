package device

import (
	"testing"
	"testing/synctest"
	"time"
)

// The simulated device has a slow setup and a fixed cost for each run, and two runs in a row are interrupted.
func TestInterruptionDoesNotLowerTheMeasuredSpeed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		measure := func(interrupted int) uint64 {
			runs := 0
			rate, err := new(bench).run(t.Context(), benchmark{
				setup: func() error { time.Sleep(200 * time.Millisecond); return nil },
				runOnce: func(part uint32) (uint64, error) {
					if runs++; runs == interrupted || runs == interrupted+1 {
						time.Sleep(10 * time.Millisecond)
					}
					time.Sleep(time.Millisecond + 50*time.Millisecond/time.Duration(part))
					return 1 << 30 / uint64(part), nil
				},
			}, 200*time.Millisecond)
			if err != nil {
				t.Fatal(err)
			}
			return rate
		}
		for run, want := 1, measure(-1); run < 12; run++ {
			if got := measure(run); got != want {
				t.Errorf("an interruption of run %d gives %d, want %d", run, got, want)
			}
		}
	})
}
