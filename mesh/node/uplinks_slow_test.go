//go:build slow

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

// sixGateways returns a mesh whose one provider is near the last three gateways. The first three are keepers.
func sixGateways(t *testing.T) (*meshtest.Mesh, *meshtest.Node) {
	m := meshtest.NewGateways(t, 6)
	for i, g := range m.Members()[:3] {
		g.Stop()
		g.Delay = time.Duration(30+20*i) * time.Millisecond
		g.Start()
	}
	time.Sleep(5 * time.Second)
	p := seller(10, 0)
	p.Key, p.Config.Provider, m.Sellers = meshtest.NewKey(t), true, []*meshtest.Node{p}
	m.Add(p)
	time.Sleep(time.Second)
	return m, p
}

// connectedGateways returns the indexes of the gateways that a node is connected to.
func connectedGateways(t *testing.T, m *meshtest.Mesh, n *meshtest.Node) (indexes []int) {
	t.Helper()
	e := m.Endpoint(n.Key)
	e.Move(n.Key.ID(), n.Addr())
	for p, err := range wire.Stream(t.Context(), e, n.Key.ID(), wire.Peers, wire.PeersRequest{}) {
		must(t, err)
		i := slices.IndexFunc(m.Members(), func(g *meshtest.Node) bool { return g.Key.ID() == p.Node })
		if i >= 0 && p.Path != "none" {
			indexes = append(indexes, i)
		}
	}
	slices.Sort(indexes)
	return indexes
}

// Slow: It simulates minutes of heartbeats among many gateways.
func TestProviderIsHiredThroughAnyGateway(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, p := sixGateways(t)
		m.FundedClient()
		for _, i := range []int{2, 0} {
			time.Sleep(45 * time.Second)
			// The poll for challenges connects to a keeper now and then, for up to one advert interval.
			got := connectedGateways(t, m, p)
			if len(got) > 3 {
				time.Sleep(11 * time.Second)
				got = connectedGateways(t, m, p)
			}
			if !slices.Equal(got, []int{3, 4, 5}) {
				t.Errorf("the idle provider is connected to gateways %v, want the nearest three", got)
			}
			c := m.ClientOf(m.Members()[i])
			a := orFatal(c.Submit(t.Context(), withInput(steps(2), 5000)))(t)
			if out := stdoutOf(t, c, first(watchToEnd(t, c, a.Job), wire.Settled).Receipt); out != "done\n" {
				t.Errorf("the job through gateway %d printed %q", i, out)
			}
		}
	})
}

// Slow: It simulates a minute of heartbeats among many gateways.
func TestProviderReplacesFailedUplinks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, p := sixGateways(t)
		m.FundedClient()
		c := m.ClientOf(m.Members()[2])
		for _, g := range m.Members()[3:] {
			time.Sleep(25 * time.Second)
			g.Crash()
			a := orFatal(c.Submit(t.Context(), steps(2)))(t)
			if end := first(watchToEnd(t, c, a.Job), wire.Ended); end.Reason != record.Finished {
				t.Errorf("the job ended as %v: %v", end.Reason, end.Err)
			}
		}
		time.Sleep(20 * time.Second)
		if got := connectedGateways(t, m, p); !slices.Equal(got, []int{0, 1, 2}) {
			t.Errorf("the provider is connected to gateways %v, want those that remain", got)
		}
	})
}

// Slow: It simulates the heartbeats of many gateways.
func TestStandbyThatIsNoUplinkContinuesALease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, _ := sixGateways(t)
		watcher := m.FundedClient()
		time.Sleep(15 * time.Second)
		r, supervisor := steps(30), m.Members()[3]
		r.Delegates = []record.NodeID{m.Members()[1].Key.ID()}
		a := orFatal(m.ClientOf(supervisor).Submit(t.Context(), r))(t)
		time.Sleep(3 * time.Second)
		supervisor.Crash()
		watchToEnd(t, watcher, a.Job)
		want := []record.EntryType{record.TypeJob, record.TypeLease, record.TypeAdopt, record.TypeSettle}
		if got := entriesOf(t, watcher, a.Job); !slices.Equal(got, want) {
			t.Errorf("the job's entries are %v, want %v", got, want)
		}
	})
}
