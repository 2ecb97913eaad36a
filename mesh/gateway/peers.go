package gateway

import (
	"context"
	"slices"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/gateway/internal/work"
	"idlemesh/mesh/wire"
)

// syncEvery is the interval at which a gateway confirms that it has the whole ledger.
const syncEvery = time.Second

// monitorPeers starts the failure detector once the mesh has another gateway, and follows the adverts of each one. A
// removed gateway counts as down, so that the standbys of its jobs adopt them.
func (g *Gateway) monitorPeers(ctx context.Context) {
	known, detecting := map[record.NodeID]bool{g.env.ID: true}, false
	for {
		changed := wire.MembersChanged(g.env.Open)
		for _, id := range wire.IDs(g.env.Mesh().AllGateways()) {
			if !known[id] {
				known[id] = true
				g.env.Work.Go(func(ctx context.Context) { g.fleet.FollowAdverts(ctx, id) })
			}
			if id != g.env.ID && !g.env.IsMember(id) {
				g.env.Peers.Report(id, false)
			}
		}
		if !detecting && len(known) > 1 && g.gossip != nil {
			detecting = true
			g.env.Work.Go(g.detectFailures)
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return
		}
	}
}

func (g *Gateway) detectFailures(ctx context.Context) {
	if err := g.gossip.Run(ctx); err != nil {
		g.env.Log.Error("cannot detect failed gateways; this gateway will adopt no jobs", "err", err)
	}
}

// standBy waits until the mesh has another gateway, and then adopts the jobs of gateways that fail.
func (g *Gateway) standBy(ctx context.Context) {
	for changed := wire.MembersChanged(g.env.Open); !g.env.HasPeers(); changed = wire.MembersChanged(g.env.Open) {
		select {
		case <-changed:
		case <-ctx.Done():
			return
		}
	}
	// A failed sync needs no handling here, because it shows in UpToDate.
	g.env.Work.Go(work.Every(syncEvery, func(ctx context.Context) { _ = g.env.Ledger.Sync(ctx) }))
	g.adoptOrphans(ctx)
}

// Hello returns the gateway's part of the reply to wire.Hello.
func (g *Gateway) Hello() wire.HelloReply {
	_, down := g.env.Peers.List()
	down = slices.DeleteFunc(down, func(id record.NodeID) bool { return !g.env.IsMember(id) })
	return wire.HelloReply{Level: g.env.Level(), Ready: g.env.UpToDate(), Down: down, Quota: g.cfg.quota()}
}
