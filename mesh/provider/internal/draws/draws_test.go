package draws

import (
	"testing"

	"idlemesh/ledger/record"
	"idlemesh/mesh/provider/internal/env"
	"idlemesh/mesh/provider/internal/envtest"
	"idlemesh/mesh/provider/internal/lease"
	"idlemesh/mesh/provider/internal/owed"
	"idlemesh/mesh/wire"
)

func TestOnlyALeaseThatCanBeDrawnIsKept(t *testing.T) {
	for mode, want := range map[record.CheckMode]bool{record.Unchecked: false, record.CheckSample: true} {
		e, gateway := envtest.New(t, nil), record.NodeID{1}
		output, err := e.Blobs.PutBytes([]byte("output"))
		if err != nil {
			t.Fatal(err)
		}
		l := &lease.Lease{
			Signed: envtest.Signed(t, record.Lease{Bid: envtest.Signed(t, record.Bid{})}),
			Job:    envtest.Signed(t, record.Job{Delegate: gateway, Check: mode})}
		Keep(e, l, owed.Lease{Outputs: []record.Ref{output}})
		if got := e.Owed.MayRead(gateway, output); got != want || e.Owed.MayRead(record.NodeID{2}, output) {
			t.Errorf("with the check mode %v, the gateway may read the output: %v", mode, got)
		}
	}
}

// A gateway could otherwise get past the owner's policy by calling any run a reproduction.
func TestNothingIsOwedUnlessTheKeepersSaySo(t *testing.T) {
	silent := envtest.Peer(func(*wire.Mux, record.NodeID) {})
	e := envtest.New(t, func(c *env.Config) { c.Open, c.MeshFile.Keepers = silent, []record.Member{{}} })
	if OwesState(t.Context(), e, record.Ref{1}, record.Ref{2}) {
		t.Error("the node owes a state that no keeper knows of")
	}
}
