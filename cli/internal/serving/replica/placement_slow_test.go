//go:build slow

package replica

import (
	"context"
	"log/slog"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/cli/internal/serving/catalogue"
	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/meshtest"
	meshnode "idlemesh/mesh/node"
	"idlemesh/mesh/provider/policy"
)

// distantGateway returns a mesh whose first and cheaper provider is beside the gateway, and whose second is beside the
// clients. A round trip between the two places takes 100 ms.
func distantGateway(t *testing.T) *meshtest.Mesh {
	m := meshtest.NewLayout(t, meshtest.Layout{Keepers: 1, Gateways: 1})
	var distant sync.Map
	m.Latency(func(p meshtest.Packet) time.Duration {
		_, from := distant.Load(p.From.String())
		_, to := distant.Load(p.To.String())
		if from != to {
			return 50 * time.Millisecond
		}
		return time.Millisecond
	})
	for _, floor := range []record.Amount{100, 109} {
		config := meshnode.Config{Provider: true, Policy: policy.Policy{Floor: floor * record.Credit, Slots: 2}}
		n := &meshtest.Node{Key: meshtest.NewKey(t), Config: config}
		m.Add(n)
		m.Sellers = append(m.Sellers, n)
	}
	// The nodes restart once they are placed, because their connections would remember the earlier round trips.
	nodes := append(m.Members(), m.Sellers...)
	for _, n := range nodes {
		if n != m.Sellers[1] {
			distant.Store(n.Addr().String(), true)
		}
		n.Stop()
	}
	for _, n := range nodes {
		n.Start()
	}
	return m
}

// Slow: it simulates a whole mesh.
func TestServePlacesNearItself(t *testing.T) {
	for name, tc := range map[string]struct {
		direct bool
		want   int
	}{"direct": {true, 1}, "through the gateway": {false, 0}} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				m := distantGateway(t)
				c := m.FundedClient()
				time.Sleep(20 * time.Second)
				if !tc.direct {
					gateway := m.Gate.Addr().String()
					m.Filter(func(p meshtest.Packet) bool { return p.From.String() == gateway || p.To.String() == gateway })
				}
				server := Mesh{Client: c, Server: "test", Log: slog.New(slog.DiscardHandler),
					Terms: client.Request{Module: meshtest.CountingService(0), MaxPrice: meshtest.Price}}
				ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
				defer cancel()
				job, err := server.Launch(ctx, &catalogue.Entry{Name: "model"}, nil)
				if err != nil {
					t.Fatal(err)
				}
				job.Stop()
				if job.Node != m.Sellers[tc.want].Key.ID() {
					t.Errorf("the replica is not on provider %d", tc.want)
				}
			})
		})
	}
}
