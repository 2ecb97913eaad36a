package node_test

import (
	"testing"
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
