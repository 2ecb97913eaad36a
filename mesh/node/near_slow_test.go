//go:build slow

package node_test

import (
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/internal/latency"
	"idlemesh/mesh/market/auction"
	"idlemesh/mesh/meshtest"
	"idlemesh/mesh/wire"
)

func (m lineMesh) nearMe(t *testing.T, r client.Request, maxRTT record.Millis) (client.Request, client.Survey) {
	t.Helper()
	r.Needs.MaxRTT = maxRTT
	r, s, err := m.c.NearMe(t.Context(), r)
	must(t, err)
	return r, s
}

func leasedNodes(all []wire.JobEvent) (list []record.NodeID) {
	for _, e := range all {
		if e.Kind == wire.Leased {
			list = append(list, e.Node)
		}
	}
	return list
}

// Slow: It simulates round-trip measurements among many nodes.
func TestNearMePlacesNearTheUser(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		// Coordinates must find the last provider, because there are more than the client pings.
		m := newLineMesh(t, threeGateways, 0, 3, 6, 9, 12, 15, 18, 21, 24, 27, 30, 33, 60, 95)
		nearest := m.Sellers[len(m.Sellers)-1].Key.ID()
		r, s := m.nearMe(t, steps(1), 0)
		if d := s.Nodes[0]; d.Node != nearest || d.Path != "direct" || d.Millis() != 7 || d.Estimate == 0 ||
			d.Estimate > 20*time.Millisecond || len(r.Nearby.Nodes) != latency.Pings || len(s.Nodes) != len(m.Sellers) {
			t.Errorf("the survey found %+v", s.Nodes)
		}
		if offers := orFatal(m.c.Offers(t.Context(), r))(t); offers[0].Node != nearest {
			t.Errorf("the first offer is %+v", offers[0])
		}
		job := submit(t, m.c, r)
		if e := first(watchToEnd(t, m.c, job), wire.Leased); e.Node != nearest || e.RTT != 7 {
			t.Errorf("the job near the user got %+v", e)
		}
		auditAuctions(t, m, job)
		r = steps(1)
		r.Needs.Near = m.Gate.Key.ID()
		if e := first(watchToEnd(t, m.c, submit(t, m.c, r)), wire.Leased); e.RTT > 5 {
			t.Errorf("the job near the gateway got %+v", e)
		}
	})
}

// auditAuctions checks that a job's one lease follows from the public auction records.
func auditAuctions(t *testing.T, m lineMesh, job record.Ref) {
	t.Helper()
	var records []record.Signed[auction.Record]
	for _, r := range orFatal(m.c.Auctions(t.Context(), m.c.Gateway(), wire.AuctionsRequest{Job: job}))(t) {
		records = append(records, orFatal(record.Open[auction.Record](r.Record))(t))
	}
	audit := auction.NewAudit(m.File.Value, job, records)
	for row, err := range m.c.Query(t.Context(), wire.QueryRequest{}) {
		must(t, err)
		audit.Add(row.Index, row.Time, orFatal(record.Open[record.Entry](row.Entry))(t))
	}
	if len(audit.Findings) != 1 || audit.Findings[0].Fault != "" {
		t.Errorf("the audit found %+v", audit.Findings)
	}
}

// Slow: It simulates round-trip measurements and a failover among several gateways.
func TestStandbyRetriesWithinMaxRTT(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newLineMesh(t, threeGateways, 20, 85, 98)
		r, _ := m.nearMe(t, steps(20), 20)
		job := submit(t, m.c, r)
		if e := first(until(t, m.c, job, wire.Leased), wire.Leased); e.Node != m.Sellers[2].Key.ID() {
			t.Fatalf("the first lease is %+v", e)
		}
		time.Sleep(2 * time.Second)
		m.Gate.Cut(true) // Both fail at once, however long the first takes to stop.
		m.Sellers[2].Crash()
		m.Gate.Crash()
		all := watchToEnd(t, m.c, job)
		if got := leasedNodes(all); len(got) != 2 || got[1] != m.Sellers[1].Key.ID() ||
			first(all, wire.Settled).Receipt == nil {
			t.Errorf("the events are %+v", all)
		}
	})
}

// Slow: It simulates round-trip measurements among many nodes.
func TestNearMeReachesProvidersOfOtherGateways(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newLineMesh(t, meshtest.Layout{Keepers: 1, Gateways: 5}, 5, 95)
		m.c = m.ClientOf(m.Gate)
		time.Sleep(time.Minute) // The second provider disconnects from the first gateway, which is not an uplink.
		nearest := m.Sellers[1].Key.ID()
		for n, err := range m.c.Nodes(t.Context()) {
			must(t, err)
			if n.ID == nearest && n.RTT != 97 {
				t.Errorf("the gateway's round trip is %d ms, want that of the provider's greeting", n.RTT)
			}
		}
		r, s := m.nearMe(t, steps(1), 10)
		if d := s.Nodes[0]; d.Node != nearest || d.Path != "direct" || d.Estimate == 0 || d.Estimate > 2*d.Measured {
			t.Errorf("the survey found %+v", s.Nodes)
		}
		if e := first(watchToEnd(t, m.c, submit(t, m.c, r)), wire.Leased); e.Node != nearest {
			t.Errorf("the job got %+v", e)
		}
	})
}
