package replica

import (
	"testing"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/wire"
)

func TestBestByDistance(t *testing.T) {
	node := func(id byte, ms time.Duration, rate record.Amount) client.Distance {
		return client.Distance{
			Node: record.NodeID{id}, Rate: rate, Score: rate, Measured: ms * time.Millisecond,
		}
	}
	busy := node(2, 1, 100)
	busy.Busy = true
	// Node 1 is the gateway's choice. A want of zero means that this choice stands.
	for name, tc := range map[string]struct {
		nodes []client.Distance
		rate  record.Amount
		want  byte
	}{
		"nothing is measured":      {[]client.Distance{node(2, 0, 100), node(1, 0, 100)}, 100, 0},
		"equally near":             {[]client.Distance{node(2, 1, 99), node(1, 2, 100)}, 100, 0},
		"another is nearer":        {[]client.Distance{node(2, 1, 150), node(1, 30, 100)}, 100, 2},
		"the nearer is too costly": {[]client.Distance{node(2, 1, 500), node(1, 30, 100)}, 100, 0},
		"the nearer is busy":       {[]client.Distance{busy, node(1, 30, 100)}, 100, 0},
		"the choice is not ranked": {[]client.Distance{node(2, 1, 150)}, 100, 2},
		"the choice is free":       {[]client.Distance{node(2, 1, 1), node(1, 90, 0)}, 0, 0},
	} {
		best, better := bestByDistance(client.Survey{Nodes: tc.nodes, Ceiling: 1000},
			wire.NodeOffer{Node: record.NodeID{1}, Rate: tc.rate})
		if better != (tc.want != 0) || better && best.Node[0] != tc.want {
			t.Errorf("%s: got node %d, %v; want %d", name, best.Node[0], better, tc.want)
		}
	}
}
