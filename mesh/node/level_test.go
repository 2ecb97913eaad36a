package node_test

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/meshtest"
	"idlemesh/mesh/wire"
)

// upgrades returns the levels that the ledger's upgrade entries name.
func upgrades(t *testing.T, c *client.Client) (levels []record.Level) {
	t.Helper()
	for e, err := range c.Entries(t.Context(), wire.QueryRequest{Kind: record.TypeUpgrade}) {
		must(t, err)
		levels = append(levels, e.Value.Upgrade.Level)
	}
	return levels
}

// The gateways have nodes of their own, so they start before any keeper has raised the level.
func TestKeepersRaiseARetiredLevelOnce(t *testing.T) {
	for name, layout := range map[string]meshtest.Layout{
		"one keeper":    {Keepers: 1, Gateways: 1},
		"three keepers": {Keepers: 3, Gateways: 2},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				layout.Separate, layout.Level = true, record.OldestLevel-1
				m := meshtest.NewLayout(t, layout, seller(10, 0))
				c := m.FundedClient()
				if ended := first(until(t, c, submit(t, c, steps(1)), wire.Ended), wire.Ended); ended.Reason != record.Finished {
					t.Errorf("the first job has ended with %+v", ended)
				}
				keeper := m.Keepers[len(m.Keepers)-1]
				keeper.Stop()
				keeper.Start()
				time.Sleep(5 * time.Second)
				if got := upgrades(t, c); !slices.Equal(got, []record.Level{record.OldestLevel}) {
					t.Errorf("the ledger has the upgrades %v", got)
				}
				releases := c.Releases(t.Context())
				isOutdated := func(r client.MemberRelease) bool { return r.Supports != record.LatestLevel }
				if len(releases) != len(m.Members())+1 || slices.ContainsFunc(releases, isOutdated) {
					t.Errorf("the releases are %+v", releases)
				}
				m.Verify()
			})
		})
	}
}

// A keeper with an empty ledger holds its first entry back, which leaves the gateway at the retired level for a while.
func TestGatewayIsNotReadyAtARetiredLevel(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := meshtest.NewLayout(t, meshtest.Layout{Keepers: 1, Gateways: 1, Level: record.OldestLevel - 1})
		endpoint := m.Endpoint(m.Tenant)
		for _, isRaised := range []bool{false, true} {
			time.Sleep(7 * time.Second)
			hello := orFatal(wire.Greet(t.Context(), endpoint, m.Gate.Key.ID()))(t)
			if hello.Ready != isRaised || hello.Level.IsRetired() == isRaised {
				t.Errorf("the gateway says %+v, want ready and raised: %v", hello, isRaised)
			}
		}
	})
}
