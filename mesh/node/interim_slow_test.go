//go:build slow

package node_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/meshtest"
	"idlemesh/mesh/wire"
	"idlemesh/sandbox"
	"idlemesh/sandbox/frame"
)

// A slow task moves once, and its first provider is paid. That provider is suspended only if the second one is fast.
//
// Slow: its simulation of a whole mesh takes about a second or more.
func TestSlowTaskMoves(t *testing.T) {
	slow := func(u *sandbox.Usage) { u.Kernel, u.Fuel = u.Wall*1e6, 1 }
	for name, moduleIsSlow := range map[string]bool{"the device is slow": false, "the module is slow": true} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				one, two := reporting(t, cpuSeller(1, nil), slow), cpuSeller(2, nil)
				if moduleIsSlow {
					two.Config.Workers.Start = func(ctx context.Context) (*sandbox.Process, error) {
						return rewritingWorker(ctx, func(f frame.Frame) []byte {
							var u sandbox.Usage
							var r sandbox.Result
							switch {
							case f.Type == frame.TypeUsage && f.Into(&u) == nil:
								slow(&u)
								return orFatal(frame.Encode(u))(t)
							case f.Type == frame.TypeDone && f.Into(&r) == nil:
								r.Usage.Kernel = r.Usage.Wall * 1e6
								return orFatal(frame.Encode(r))(t)
							}
							return f.Body
						})
					}
				}
				m := checkedMesh(t, 1, 1, one, two)
				c := m.FundedClient()
				r, right := adding(60, 100, time.Second)
				r.Retries = 0
				job := submit(t, c, r)
				all, printed, _ := outcomeOf(t, c, job)
				s := interimOf(t, c, job)
				if !s.Moved || s.Voucher.Value.Amount == 0 || first(all, wire.Settled).Node != two.Key.ID() ||
					printed != right {
					t.Errorf("the interim settlement is %+v, after %+v", s, all)
				}
				if got := isSuspended(t, c, one); got == moduleIsSlow || isSuspended(t, c, two) {
					t.Errorf("the first provider's suspension is %v", got)
				}
				m.Verify()
			})
		})
	}
}

// Slow: its simulation of a whole mesh takes about a second or more.
func TestIdleServiceIsNotStalled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := meshtest.New(t, seller(10, 0), seller(20, 0))
		c := m.FundedClient()
		job := submit(t, c, idleService())
		until(t, c, job, wire.Leased)
		time.Sleep(7 * time.Minute)
		must(t, c.Cancel(t.Context(), job))
		all := until(t, c, job, wire.Ended)
		if settled := first(all, wire.Settled); settled.Attempt != 1 || settled.Receipt.Value.End != record.Cancelled {
			t.Errorf("events: %+v", all)
		}
		m.Verify()
	})
}
