package node_test

import (
	"io"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"

	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/market/auction"
	"idlemesh/mesh/market/explain"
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
