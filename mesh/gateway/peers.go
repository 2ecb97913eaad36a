package gateway

import (
	"context"
	"sync"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/delay"
	"idlemesh/mesh/wire"
)

const (
	probeEvery = 500 * time.Millisecond // interval between health checks of another gateway
	syncEvery  = time.Second            // interval at which a gateway confirms that it has the whole ledger
	// syncTimeout is how long a gateway may go without that confirmation before it reports that it is not ready. It
	// is longer than a leader election.
	syncTimeout = 5 * time.Second
)

// peerHealth is the failure detector for the other gateways.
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

// hasPeers reports whether the mesh has another gateway.
func (g *Gateway) hasPeers() bool { return len(g.cfg.Mesh.Gateways) > 1 }

// monitorPeers starts the health checks of the other gateways.
func (g *Gateway) monitorPeers() {
	for _, m := range g.cfg.Mesh.Gateways {
		if id := m.Key.ID(); id != g.log.self {
			g.work.Go(func(ctx context.Context) {
				for on := true; on; on = delay.Sleep(ctx, probeEvery) {
					g.checkPeer(ctx, id)
				}
			})
		}
	}
}

// checkPeer checks one gateway. A gateway that replies but has lost the ledger counts as down, because it can neither
// start nor settle a lease.
func (g *Gateway) checkPeer(ctx context.Context, id record.NodeID) {
	ctx, cancel := context.WithTimeout(ctx, g.picker.Timeout(id))
	defer cancel()
	begin := time.Now()
	rep, err := wire.Greet(ctx, g.cfg.Open, id)
	if g.picker.Report(id, err == nil); err == nil {
		g.picker.ReportRTT(id, time.Since(begin))
	}
	g.peers.report(id, err == nil && rep.Ready)
}

// upToDate reports whether the gateway has caught up with the ledger and is still following it.
func (g *Gateway) upToDate() bool {
	select {
	case <-g.ready:
		return !g.hasPeers() || g.log.sinceSync() < syncTimeout
	default:
		return false
	}
}

// Hello returns the gateway's part of the reply to wire.Hello.
func (g *Gateway) Hello() wire.HelloReply {
	_, down := g.peers.list()
	return wire.HelloReply{Level: g.level(), Ready: g.upToDate(), Down: down}
}

// level returns the mesh's feature level according to the entries applied so far.
func (g *Gateway) level() record.Level {
	return max(g.cfg.Mesh.FeatureLevel(), record.Level(g.upgradedTo.Load()))
}
