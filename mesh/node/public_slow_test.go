//go:build slow

package node_test

import (
	"sync/atomic"
	"testing"
	"testing/synctest"

	"idlemesh/mesh/client"
	"idlemesh/mesh/meshtest"
)

func secondTenant(t *testing.T, m *meshtest.Mesh, mint *client.Client) *client.Client {
	t.Helper()
	c := m.Client(meshtest.NewKey(t))
	_, err := mint.Deposit(t.Context(), c.ID(), 2*meshtest.Price, "second")
	must(t, err)
	return c
}

// Slow: It sends large inputs as simulated QUIC packets.
func TestSecondTenantUploadsOnlyWhatIsNotPublic(t *testing.T) {
	for name, tc := range map[string]struct{ first, second bool }{
		"both public": {true, true}, "first private": {false, true}, "second private": {true, false}, "neither": {},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				m := meshtest.New(t, seller(10, 0))
				c, in := m.FundedClient(), randomInput(modelSize)
				in.Public = tc.first
				succeed(t, c, submit(t, c, inputJob(1, 1, in)), 1)
				other := secondTenant(t, m, c)
				var received atomic.Int64
				m.Filter(func(p meshtest.Packet) bool {
					if p.To.String() == m.Gate.Addr().String() {
						received.Add(int64(len(p.Data)))
					}
					return true
				})
				job := submit(t, other, inputJob(1, 1, modelFile(t, tc.second)))
				n := received.Load()
				t.Logf("the gateway received %d bytes for an input of %d", n, modelSize)
				if shared := tc.first && tc.second; shared && n > 32<<10 || !shared && n < modelSize {
					t.Error("only an input that both tenants made public may skip its upload")
				}
				succeed(t, other, job, 1)
			})
		})
	}
}
