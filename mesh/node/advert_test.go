package node_test

import (
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/mesh/meshtest"
)

func TestStoppedProviderIsNotListedAsFree(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := meshtest.New(t, seller(10, 0))
		c := m.FundedClient()
		want := func(state string) {
			t.Helper()
			time.Sleep(time.Second)
			var got []string
			for n, err := range c.Nodes(t.Context()) {
				must(t, err)
				got = append(got, n.Offer.State)
			}
			if len(got) != 1 || got[0] != state {
				t.Errorf("the gateway lists the states %q, want only %q", got, state)
			}
		}
		want("")
		m.Sellers[0].Stop()
		want("paused")
		m.Sellers[0].Start()
		want("")
	})
}
