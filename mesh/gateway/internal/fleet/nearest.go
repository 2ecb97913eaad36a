package fleet

import (
	"context"
	"fmt"
	"slices"

	"idlemesh/ledger/record"
	"idlemesh/mesh/internal/latency"
	"idlemesh/mesh/market"
	"idlemesh/mesh/wire"
)

const (
	maxAvoid = 1024 // providers that a request may leave out
	// busyNearest is the number of places in a list of nearest providers that busy ones get if free ones could fill it.
	busyNearest = 6
)

// nearest ranks the providers that match a job by their estimated round trip to the caller.
func (u *quoter) nearest(ctx context.Context, c wire.Caller, q wire.NearestRequest) (rep wire.NearestReply, _ error) {
	if len(q.Gateways) > wire.MaxLandmarks || len(q.Avoid) > maxAvoid {
		return rep, wire.Refuse(wire.Invalid, fmt.Sprintf(
			"nearest: a request may list %d gateways and leave out %d providers", wire.MaxLandmarks, maxAvoid))
	}
	if err := u.awaitOffers(ctx); err != nil {
		return rep, err
	}
	matches, ceiling, none := u.book.matchesFor(c.ID, market.Task{Terms: q.Terms, Tiered: true})
	rep.Ceiling = ceiling
	if none != nil {
		rep.Err = &wire.Error{Code: wire.NoMatch, Text: none.Error(), Next: none.Advice()}
	}
	var ids []record.NodeID
	byID, user := map[record.NodeID]market.Match{}, latency.Samples{}
	for _, m := range matches {
		if !slices.Contains(q.Avoid, m.Node) {
			ids, byID[m.Node] = append(ids, m.Node), m
		}
	}
	for _, s := range q.Gateways {
		user[s.Node] = s.RTT
	}
	var free, busy []wire.NearNode
	for _, e := range u.rtts.Coordinates(ctx, ids).Rank(user, ids) {
		m := byID[e.Node]
		n := wire.NearNode{Node: m.Node, Estimate: e.RTT, Rate: m.Rate, Score: m.Score, Busy: m.Busy}
		if m.Busy {
			busy = append(busy, n)
		} else {
			free = append(free, n)
		}
	}
	free = free[:min(len(free), wire.MaxNearest-min(len(busy), busyNearest))]
	rep.Nodes = slices.Concat(free, busy[:min(len(busy), wire.MaxNearest-len(free))])
	return rep, nil
}
