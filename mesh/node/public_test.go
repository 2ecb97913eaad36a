package node_test

import (
	"io"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"idlemesh/ledger/record"
	"idlemesh/mesh/auction"
	"idlemesh/mesh/client"
	"idlemesh/mesh/explain"
	"idlemesh/mesh/meshtest"
	"idlemesh/mesh/wire"
)

const modelSize = 2 << 20

// modelFile returns randomInput as a file on disk, which the client uploads in place.
func modelFile(t *testing.T, public bool) client.Input {
	t.Helper()
	r, _ := randomInput(modelSize).Open()
	data, _ := io.ReadAll(r)
	path := filepath.Join(t.TempDir(), "model")
	must(t, os.WriteFile(path, data, 0o600))
	return client.Input{Name: "data", Public: public, Open: func() (io.ReadCloser, error) { return os.Open(path) }}
}

func secondTenant(t *testing.T, m *meshtest.Mesh, mint *client.Client) *client.Client {
	t.Helper()
	c := m.Client(meshtest.NewKey(t))
	_, err := mint.Deposit(t.Context(), c.ID(), 2*meshtest.Price, "second")
	must(t, err)
	return c
}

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

func TestOnlyPublicCopiesCountInTheAuction(t *testing.T) {
	for name, public := range map[string]bool{"public": true, "private": false} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				m := meshtest.New(t, singleSlotSellers(2)...)
				c, r := m.FundedClient(), inputJob(1, 1, modelFile(t, public))
				r.MaxPrice = 20 * record.Credit
				warm := m.Sellers[0].Key.ID()
				r.Needs.Node = warm
				succeed(t, c, submit(t, c, r), 1)
				r.Needs.Node = record.NodeID{}
				job := submit(t, c, r)
				events := until(t, c, job, wire.Leased)
				if public && events[len(events)-1].Node != warm {
					t.Error("the node with the copy lost")
				}
				until(t, c, job, wire.Ended)
				for _, b := range auditedBids(t, c, job) {
					want := uint64(0)
					if public && b.Signed.By() != warm {
						want = modelSize
					}
					if b.Missing != want {
						t.Errorf("a bidder lacks %d bytes, want %d", b.Missing, want)
					}
				}
			})
		})
	}
}

// auditedBids returns the two bids for a job's only task, after checking that they reproduce its award.
func auditedBids(t *testing.T, c *client.Client, job record.Ref) []auction.Bid {
	t.Helper()
	findings, _, err := explain.Audit(t.Context(), c, job, func(_, _ uint64) {})
	if err != nil || len(findings) != 1 || findings[0].Fault != "" || findings[0].Bids != 2 {
		t.Fatalf("audit = %+v, %v", findings, err)
	}
	raw := orFatal(c.Auctions(t.Context(), c.Gateway(), wire.AuctionsRequest{Job: job}))(t)[0].Record
	return orFatal(record.Open[auction.Record](raw))(t).Value.Round.Bids
}
