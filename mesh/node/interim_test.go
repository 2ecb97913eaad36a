package node_test

import (
	"context"
	"slices"
	"testing"

	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/meshtest"
	"idlemesh/mesh/wire"
	"idlemesh/sandbox"
	"idlemesh/sandbox/frame"
)

// interimOf returns the settlement of a job's only interim receipt.
func interimOf(t *testing.T, c *client.Client, job record.Ref) record.Settle {
	t.Helper()
	var all []record.Settle
	for e, err := range c.Entries(t.Context(), wire.QueryRequest{Job: job, Kind: record.TypeSettle}) {
		must(t, err)
		if e.Value.Settle.Receipt.Value.Interim() {
			all = append(all, *e.Value.Settle)
		}
	}
	if len(all) != 1 {
		t.Fatalf("the job has %d interim receipts, want 1", len(all))
	}
	return all[0]
}

// reporting makes a provider's worker change the usage that it reports while a task runs.
func reporting(t *testing.T, n *meshtest.Node, change func(*sandbox.Usage)) *meshtest.Node {
	n.Config.Workers.Start = func(ctx context.Context) (*sandbox.Process, error) {
		return rewritingWorker(ctx, func(f frame.Frame) []byte {
			var u sandbox.Usage
			if f.Type != frame.TypeUsage || f.Into(&u) != nil {
				return f.Body
			}
			change(&u)
			return orFatal(frame.Encode(u))(t)
		})
	}
	return n
}

func isSuspended(t *testing.T, c *client.Client, n *meshtest.Node) bool {
	t.Helper()
	return slices.ContainsFunc(orFatal(c.Offers(t.Context(), steps(1)))(t), func(o wire.NodeOffer) bool {
		return o.Node == n.Key.ID() && len(o.Why) > 0
	})
}
