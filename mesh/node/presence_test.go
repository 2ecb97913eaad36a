package node_test

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/mesh/meshtest"
	"idlemesh/mesh/provider/policy"
	"idlemesh/mesh/wire"
)

func TestKeyboardActivityMovesTaskToAnotherProvider(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var typing atomic.Bool
		desktop := seller(10, 0)
		desktop.Config.Policy.Presence.On = policy.Input
		desktop.Config.Presence = func(wanted policy.Signals) policy.Signals {
			if typing.Load() {
				return wanted
			}
			return 0
		}
		m := meshtest.New(t, desktop, seller(20, 0))
		c := m.FundedClient()
		job := submit(t, c, steps(30))
		until(t, c, job, wire.Progress)
		typing.Store(true)
		begin := time.Now()
		lost := first(until(t, c, job, wire.Lost), wire.Lost)
		if d := time.Since(begin); lost.Node != desktop.Key.ID() || d > policy.HandBack.Duration() {
			t.Errorf("lost by %s after %v", lost.Node.Short(), d)
		}
		if settled := first(until(t, c, job, wire.Ended), wire.Settled); settled.Node != m.Sellers[1].Key.ID() {
			t.Errorf("settled %+v", settled)
		}
		m.Verify()
	})
}
