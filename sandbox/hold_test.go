package sandbox_test

import (
	"context"
	"testing"
	"time"

	"idlemesh/sandbox"
)

// A pausingHost lets the test decide, after each usage report, whether the run may continue.
type pausingHost struct {
	*testHost
	fuel chan uint64
	on   chan bool
}

func (p pausingHost) Used(u sandbox.Usage) bool {
	p.fuel <- u.Fuel
	return <-p.on
}

// pause pauses the run, waits until its fuel stops changing and returns that fuel.
func (p pausingHost) pause() uint64 {
	for last := uint64(0); ; {
		now := <-p.fuel
		if now > 0 && now == last {
			return now
		}
		p.on <- false
		last = now
	}
}

// TestHostPausesGuest checks that a guest that makes no host calls can be paused, resumed, and cancelled while
// paused.
func TestHostPausesGuest(t *testing.T) {
	p := openPool(t, sandbox.Config{Grace: time.Hour})
	for name, resumes := range map[string]bool{"resumed": true, "cancelled while paused": false} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			wasm := busy()["a loop"].wasm()
			h := pausingHost{newHost(wasm), make(chan uint64), make(chan bool)}
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			done := make(chan struct{})
			var (
				res sandbox.Result
				err error
			)
			go func() {
				defer close(done)
				res, err = p.Execute(ctx, "alice", spec(wasm), h)
			}()
			used := h.pause()
			for now := used; resumes && now == used; {
				h.on <- true
				now = <-h.fuel
			}
			cancel()
			h.on <- false
			for ended := false; !ended; {
				select {
				case <-h.fuel:
					h.on <- false
				case <-done:
					ended = true
				}
			}
			if err != nil || res.End != sandbox.Cancelled || resumes != (res.Usage.Fuel > used) {
				t.Errorf("paused at %d fuel, then ended with %+v, %v", used, res, err)
			}
		})
	}
}
