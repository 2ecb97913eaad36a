package gateway

import (
	"context"
	"slices"
	"sync"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/wire"
)

const (
	syncEvery = time.Second // interval at which a gateway confirms that it has the whole ledger
	// syncTimeout is how long a gateway may go without that confirmation before it reports that it is not ready. It
	// is longer than a leader election.
	syncTimeout = 5 * time.Second
)

// peerHealth holds the failure detector's verdicts on the other gateways. A gateway that is alive but has lost the
// ledger counts as down, because it can neither start nor settle a lease.
type peerHealth struct {
	mu sync.Mutex
	// The downSince map holds the time of each gateway's first failed check, or zero if its last check passed.
	downSince map[record.NodeID]time.Time
}

func (p *peerHealth) report(id record.NodeID, up bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if up {
		p.downSince[id] = time.Time{}
	} else if p.downSince[id].IsZero() {
		p.downSince[id] = time.Now()
	}
}

// downFor reports whether a gateway failed its last check, and for how long it has been failing.
func (p *peerHealth) downFor(id record.NodeID) (_ time.Duration, down bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	since := p.downSince[id]
	return time.Since(since), !since.IsZero()
}

func (p *peerHealth) isDown(id record.NodeID) bool {
	_, down := p.downFor(id)
	return down
}

// list returns the gateways that passed their last check and those that failed it.
func (p *peerHealth) list() (up, down []record.NodeID) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for id, since := range p.downSince {
		if since.IsZero() {
			up = append(up, id)
		} else {
			down = append(down, id)
		}
	}
	return up, down
}

// mesh returns the mesh with the members now in force.
func (g *Gateway) mesh() record.Mesh { return wire.Current(g.cfg.Open, g.cfg.Mesh) }

// isMember reports whether a node is one of the mesh's current gateways.
func (g *Gateway) isMember(id record.NodeID) bool {
	_, ok := g.mesh().Gateway(id)
	return ok
}

// everGateway reports whether a node is a gateway or was one. The log can be ahead of the view of the members.
func (g *Gateway) everGateway(id record.NodeID) bool {
	_, listed := g.listed.Load(id)
	return listed || slices.Contains(wire.IDs(g.mesh().AllGateways()), id)
}

// hasPeers reports whether the mesh has another gateway, or had one whose jobs may remain.
func (g *Gateway) hasPeers() bool { return len(g.mesh().AllGateways()) > 1 }

// monitorPeers starts the failure detector once the mesh has another gateway, and follows the adverts of each one. A
// removed gateway counts as down, so that the standbys of its jobs adopt them.
func (g *Gateway) monitorPeers(ctx context.Context) {
	known, detecting := map[record.NodeID]bool{g.log.self: true}, false
	for {
		changed := wire.MembersChanged(g.cfg.Open)
		for _, id := range wire.IDs(g.mesh().AllGateways()) {
			if !known[id] {
				known[id] = true
				g.work.Go(func(ctx context.Context) { g.followAdverts(ctx, id) })
			}
			if id != g.log.self && !g.isMember(id) {
				g.peers.report(id, false)
			}
		}
		if !detecting && len(known) > 1 && g.gossip != nil {
			detecting = true
			g.work.Go(g.detectFailures)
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
		g.cfg.Log.Error("cannot detect failed gateways; this gateway will adopt no jobs", "err", err)
	}
}

// standBy waits until the mesh has another gateway, and then adopts the jobs of gateways that fail.
func (g *Gateway) standBy(ctx context.Context) {
	for changed := wire.MembersChanged(g.cfg.Open); !g.hasPeers(); changed = wire.MembersChanged(g.cfg.Open) {
		select {
		case <-changed:
		case <-ctx.Done():
			return
		}
	}
	// A failed sync needs no handling here, because it shows in upToDate.
	g.work.every(syncEvery, func(ctx context.Context) { _ = g.log.sync(ctx) })
	g.adoptOrphans(ctx)
}

// upToDate reports whether the gateway is a member, has caught up with the ledger and is still following it.
func (g *Gateway) upToDate() bool {
	select {
	case <-g.ready:
		return g.isMember(g.log.self) && (!g.hasPeers() || g.log.sinceSync() < syncTimeout)
	default:
		return false
	}
}

// Hello returns the gateway's part of the reply to wire.Hello.
func (g *Gateway) Hello() wire.HelloReply {
	_, down := g.peers.list()
	down = slices.DeleteFunc(down, func(id record.NodeID) bool { return !g.isMember(id) })
	return wire.HelloReply{Level: g.level(), Ready: g.upToDate(), Down: down, Quota: g.cfg.Quota}
}

// level returns the mesh's feature level according to the entries applied so far.
func (g *Gateway) level() record.Level {
	return max(g.cfg.Mesh.FeatureLevel(), record.Level(g.upgradedTo.Load()))
}
