package node_test

import (
	"slices"
	"testing"

	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/meshtest"
	"idlemesh/mesh/wire"
)

// setGateways makes the given nodes the mesh's gateways, with the approval of all keepers.
func setGateways(t *testing.T, m *meshtest.Mesh, gateways ...*meshtest.Node) {
	t.Helper()
	key := meshtest.NewKey(t)
	if m.File.Value.Params.Team { // A team answers only its members.
		key = m.Tenant
	}
	c := m.Client(key)
	must(t, c.RefreshMembers(t.Context()))
	next := c.Mesh().Value.NextMembership()
	next.Gateways = nil
	for _, g := range gateways {
		next.Gateways = append(next.Gateways, record.Gateway{Key: g.Key.PublicKey()})
	}
	e := record.Entry{V: 1, Kind: record.TypeMembership, Idem: record.Ref{1}, Membership: &next}
	matter, err := record.Matter(m.File.Value, e)
	must(t, err)
	for _, n := range m.Members() {
		if n.Config.Keeper {
			a, err := record.Sign(n.Key, record.Approval{Matter: matter})
			must(t, err)
			e.Approvals = append(e.Approvals, a)
		}
	}
	_, err = c.Append(t.Context(), e)
	must(t, err)
}

// checkRanOnce waits for a job and checks that it finished with one lease and one settlement.
func checkRanOnce(t *testing.T, c *client.Client, job record.Ref) {
	t.Helper()
	if end := first(watchToEnd(t, c, job), wire.Ended); end.Reason != record.Finished {
		t.Errorf("the job ended with %+v", end)
	}
	kinds := slices.DeleteFunc(entriesOf(t, c, job), func(k record.EntryType) bool {
		return k != record.TypeLease && k != record.TypeSettle
	})
	if !slices.Equal(kinds, []record.EntryType{record.TypeLease, record.TypeSettle}) {
		t.Errorf("the job's leases and settlements are %v", kinds)
	}
}
