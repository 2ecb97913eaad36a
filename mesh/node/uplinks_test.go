package node_test

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/meshtest"
	"idlemesh/mesh/wire"
)

func TestOneBrokenLinkCausesNoTakeover(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := meshtest.NewLayout(t, meshtest.Layout{Keepers: 1, Gateways: 3, Separate: true}, seller(10, 0))
		c := m.FundedClient()
		a := orFatal(c.Submit(t.Context(), steps(30)))(t)
		time.Sleep(2 * time.Second)
		link := []string{m.Members()[0].Addr().String(), m.Members()[1].Addr().String()}
		m.Filter(func(p meshtest.Packet) bool {
			return !slices.Contains(link, p.From.String()) || !slices.Contains(link, p.To.String())
		})
		watchToEnd(t, c, a.Job)
		if got := entriesOf(t, c, a.Job); slices.Contains(got, record.TypeAdopt) {
			t.Errorf("the job's entries are %v", got)
		}
	})
}

func TestFailureOfAReaddedGatewayIsDetected(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := meshtest.NewGateways(t, 3, seller(10, 0))
		c, g := m.FundedClient(), m.Members()[2]
		var all []record.Gateway
		must(t, changeMembers(t, m, c, func(next *record.Membership) {
			all = slices.Clone(next.Gateways)
			next.Gateways = slices.DeleteFunc(next.Gateways, func(x record.Gateway) bool { return x.Key.ID() == g.ID() })
		}))
		time.Sleep(15 * time.Second)
		g.Crash()
		must(t, changeMembers(t, m, c, func(next *record.Membership) { next.Gateways = all }))
		time.Sleep(10 * time.Second)
		rep := orFatal(wire.Greet(t.Context(), m.Endpoint(meshtest.NewKey(t)), m.Gate.ID()))(t)
		if !slices.Equal(rep.Down, []record.NodeID{g.ID()}) {
			t.Errorf("the gateways that count as down are %v, want the one that crashed", rep.Down)
		}
	})
}
