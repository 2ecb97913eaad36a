//go:build slow

package node_test

import (
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/market"
	"idlemesh/mesh/meshtest"
	"idlemesh/mesh/wire"
)

// Slow: The gateway schedules a backlog of a thousand jobs for minutes of virtual time.
func TestGatewayShedsLoadAtTenTimesItsCapacity(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const capacity, period = 4, 30 * time.Second
		m, l := newLoad(t)
		normal := l.Run(t, 0, period)
		l.Run(t, 2*capacity, period/6)
		peak := l.Run(t, 2*capacity, period)
		l.Run(t, 10*capacity, period)
		over := l.Run(t, 10*capacity, period)
		t.Logf("normal %+v, peak %+v, overloaded %+v", normal, peak, over)
		if peak.Shed > 0 || over.Shed == 0 || over.Goodput < 0.9*peak.Goodput || over.P95 > 2*normal.P95 {
			t.Error("the gateway must shed only when overloaded, keep its goodput, and serve the modest tenant")
		}
		overloaded := func() bool {
			return slices.ContainsFunc(m.Gate.Problems(), func(p wire.Problem) bool { return p.Kind == wire.ProblemOverloaded })
		}
		if !overloaded() {
			t.Error("the gateway reports no overload")
		}
		if s, err := l.Modest.Status(t.Context(), m.Gate.ID()); err != nil || s.Jobs > market.MinBacklog+16 {
			t.Errorf("%d jobs are open: %v", s.Jobs, err)
		}

		var refusal error
		for range 100 {
			if _, refusal = l.Heavy.Submit(t.Context(), l.Request); refusal != nil {
				break
			}
		}
		wait, shed := wire.RetryAfter(refusal)
		if !shed || !strings.Contains(refusal.Error(), "overloaded") {
			t.Fatalf("the client reports %v", refusal)
		}
		time.Sleep(wait / 2)
		if _, err := l.Heavy.Submit(t.Context(), l.Request); !wire.Is(err, wire.Unavailable) {
			t.Errorf("the client did not honour the retry time: %v", err)
		}
		time.Sleep(wait / 2)
		submit(t, l.Heavy, l.Request)
		time.Sleep(time.Minute)
		if overloaded() {
			t.Error("the gateway still reports an overload")
		}
	})
}

// Slow: It queues thousands of tasks. Package fleet tests the rule with a few.
func TestQueuedTasksStarveNoOtherTenant(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, l := newLoad(t)
		many := l.Request
		many.Shards, many.MaxTotal = 5000, 500*record.Credit
		many.Module = meshtest.Guest{Steps: 1, Pause: 20 * time.Second}.Wasm()
		submit(t, l.Heavy, many)
		time.Sleep(time.Second)
		// Four slots finish these tasks within a minute after the first long tasks have ended.
		few := l.Request
		few.Shards, few.MaxTotal = 100, 10*record.Credit
		begin := time.Now()
		if err := meshtest.RunJob(t.Context(), l.Modest, few); err != nil || time.Since(begin) > 80*time.Second {
			t.Errorf("the other tenant's job took %v in virtual time: %v", time.Since(begin), err)
		}
	})
}
