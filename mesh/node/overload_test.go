package node_test

import (
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/market"
	"idlemesh/mesh/meshtest"
	"idlemesh/mesh/wire"
)

// newLoad returns a mesh with eight slots, and a load of jobs that sleep for two seconds.
func newLoad(t *testing.T) (*meshtest.Mesh, meshtest.Load) {
	t.Helper()
	provider := seller(1, 0)
	provider.Config.Policy.Slots, provider.Config.Workers.Slots = 8, 8
	m, key := meshtest.New(t, provider), meshtest.NewKey(t)
	l := meshtest.Load{
		Modest: m.FundedClient(), Heavy: m.Client(key), Endpoint: m.Endpoint(key), ModestRate: 0.7,
		Request: client.Request{
			Module: meshtest.Guest{Steps: 1, Pause: 2 * time.Second}.Wasm(), MaxPrice: meshtest.Price,
			MaxTotal: record.Credit / 10,
		},
	}
	if _, err := l.Modest.Deposit(t.Context(), key.ID(), 1000*record.Credit, "heavy"); err != nil {
		t.Fatal(err)
	}
	time.Sleep(5 * time.Second)
	return m, l
}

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
