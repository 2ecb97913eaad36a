//go:build slow

package node_test

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/meshtest"
	"idlemesh/mesh/policy"
	"idlemesh/mesh/wire"
)

// Slow: It simulates six minutes of device challenges.
func TestHonestNodeIsNeverRefuted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		idle, starved, paused := realSeller(), realSeller(), realSeller()
		m := claimsMesh(t, idle, starved, paused)
		for _, n := range m.Sellers {
			benchmarked(t, n)
		}
		c := m.FundedClient()
		orFatal(wire.Call(t.Context(), m.Endpoint(paused.Key), paused.Key.ID(), wire.Wish,
			wire.WishRequest{Wish: uint8(policy.Pause)}))(t)
		until(t, c, submit(t, c, steps(1)), wire.Settled)
		if len(badgesOf(t, c).Standing(idle.Key.ID(), 0).Tests) > 0 {
			t.Error("a challenge preceded the first job")
		}
		var lag atomic.Int64
		lag.Store(int64(1400 * time.Millisecond))
		slow := starved.Addr().String()
		m.Latency(func(p meshtest.Packet) time.Duration {
			if p.To.String() == slow || p.From.String() == slow {
				return time.Duration(lag.Load())
			}
			return 5 * time.Millisecond
		})
		time.Sleep(6 * time.Minute)
		lag.Store(int64(5 * time.Millisecond))
		for e, err := range c.Entries(t.Context(), wire.QueryRequest{Kind: record.TypeObservation}) {
			must(t, err)
			for _, x := range e.Value.Observation.Tests {
				if x.Status != record.Consistent || x.Node == paused.Key.ID() {
					t.Errorf("result %+v", x)
				}
			}
		}
		book := badgesOf(t, c)
		full, lowered := book.Test(idle.Key.ID(), 0, record.ClaimSpeed),
			book.Test(starved.Key.ID(), 0, record.ClaimSpeed)
		if full.Claimed != 10 || lowered.Claimed == 0 || lowered.Claimed >= 10 {
			t.Errorf("the idle node has %+v and the starved one %+v, want its speed lowered", full, lowered)
		}
		m.Verify()
	})
}
