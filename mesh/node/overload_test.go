package node_test

import (
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/meshtest"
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
