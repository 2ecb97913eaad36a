//go:build slow

package node_test

import (
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/mesh/meshtest"
)

// Slow: it simulates a whole mesh.
func TestBusyOrAbsentProviderIsNoReasonToRefuse(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := meshtest.New(t, seller(10, 0))
		c := m.FundedClient()
		long := steps(1000)
		long.Shards, long.MaxTotal = 2, meshtest.Price
		submit(t, c, long)
		time.Sleep(time.Minute)
		for _, away := range []time.Duration{0, time.Second, time.Minute, 10 * time.Minute} {
			if away == time.Second {
				m.Sellers[0].Crash()
			}
			time.Sleep(away)
			if f := orFatal(c.Forecast(t.Context(), withInputs("a")))(t); f.Refusal != nil {
				t.Errorf("away for %v: %v", away, f.Refusal)
			}
		}
	})
}
