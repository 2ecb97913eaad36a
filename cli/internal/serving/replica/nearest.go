package replica

import (
	"cmp"
	"context"
	"slices"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/market"
	"idlemesh/mesh/wire"
)

// surveyTimeout limits how long measuring may delay the start of a replica.
const surveyTimeout = 3 * time.Second

// nearer returns a better node than the first of the gateway's offers, judging by this server's own round trips. It
// returns false if there is none or if nothing can be measured, as in a mesh of an older release.
func (m Mesh) nearer(
	ctx context.Context, r client.Request, offers []wire.NodeOffer, avoid []record.NodeID,
) (wire.NodeOffer, bool) {
	if len(offers) < 2 || len(offers[1].Why) > 0 { // Free nodes come first, so there is no choice.
		return wire.NodeOffer{}, false
	}
	ctx, cancel := context.WithTimeout(ctx, surveyTimeout)
	defer cancel()
	s, err := m.Client.Survey(ctx, r, avoid)
	if err != nil {
		m.Log.Debug("cannot measure round trips to providers; placing by the gateway's", "why", err)
		return wire.NodeOffer{}, false
	}
	d, better := bestByDistance(s, offers[0])
	if better {
		m.Log.Info("chose a node by round trip", "node", d.Node.Short(), "rtt", d.Measured.Round(100*time.Microsecond),
			"path", d.Path)
	}
	return wire.NodeOffer{Node: d.Node, Rate: d.Rate}, better
}

// bestByDistance scores the free, measured nodes as the auction of a job with --near me would. It reports whether the
// winner beats the first offer. A node that costs nothing, such as the tenant's own, yields only to another such node.
func bestByDistance(s client.Survey, first wire.NodeOffer) (best client.Distance, better bool) {
	nodes := slices.DeleteFunc(slices.Clone(s.Nodes), func(d client.Distance) bool {
		return d.Measured == 0 || d.Busy || first.Rate == 0 && d.Rate > 0
	})
	if len(nodes) == 0 {
		return best, false
	}
	penalty := func(d client.Distance) record.Amount {
		return market.NearPenalty(d.Millis()-nodes[0].Millis(), s.Ceiling)
	}
	score := func(d client.Distance) record.Amount { return d.Score + penalty(d) }
	best = slices.MinFunc(nodes, func(a, b client.Distance) int { return cmp.Compare(score(a), score(b)) })
	// The gateway's choice stands unless distance counts against it, because a pinned node is paid more.
	i := slices.IndexFunc(nodes, func(d client.Distance) bool { return d.Node == first.Node })
	return best, i < 0 || score(best) < score(nodes[i]) && penalty(best) < penalty(nodes[i])
}
