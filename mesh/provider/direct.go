package provider

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"

	"idlemesh/ledger/record"
	"idlemesh/mesh"
	"idlemesh/mesh/delay"
	"idlemesh/mesh/internal/candidate"
	"idlemesh/mesh/wire"
)

// These constants limit the paths of one lease.
const (
	// maxClaimed is the number of unverified addresses that are punched during the whole lease. It bounds the packets
	// that a tenant can aim at third parties.
	maxClaimed     = 16
	punchRate      = 1 // introductions per second
	punchBurst     = 16
	maxLeaseRelays = 16
	relayLinger    = 5 * time.Second // time for which a relay outlives its lease, so that the last responses arrive
	maxWhy         = 200             // characters of a gateway's reason for a relay
)

// A pathTable holds the leases whose tenants a gateway has introduced.
type pathTable struct {
	p        *Provider
	endpoint *mesh.Endpoint
	shares   shareTable

	mu     sync.Mutex
	leases map[record.Ref]*leasePaths // An entry is removed when its lease ends.
}

// leasePaths holds the state of a lease that its tenant can reach.
type leasePaths struct {
	lease         *lease
	introductions *rate.Limiter
	claimed       atomic.Int64 // number of unverified addresses so far
	relays        atomic.Int32
	replies       replyCache
	hub           atomic.Pointer[record.NodeID] // the provider that runs the hub of the lease's pool, if any
	hosting       atomic.Bool                   // This node has been offered the hub of the lease's pool.
}

func (l *leasePaths) mayCall(peer record.NodeID) bool {
	hub := l.hub.Load()
	return isParty(peer, l.lease.job, l.lease.signed) || hub != nil && *hub == peer
}

// RegisterPaths registers the RPCs with which tenants call their services over direct and relayed paths. The endpoint
// must be the one that serves m.
func (p *Provider) RegisterPaths(m *wire.Mux, e *mesh.Endpoint) {
	t := &pathTable{p: p, endpoint: e, leases: map[record.Ref]*leasePaths{}}
	wire.Handle(m, wire.Proxied, p.proxied)
	wire.Handle(m, wire.Punch, t.punch)
	wire.HandleUpgrade(m, wire.AcceptRelay, t.acceptRelay)
	wire.Handle(m, wire.Invoke, t.invoke)
	wire.HandleUpgrade(m, wire.HostPool, t.hostPool)
	wire.Handle(m, wire.Share, t.share)
	wire.HandleUpgrade(m, wire.Chunks, t.chunks)
	p.endpoint = e
}

// introduce opens a running lease to its tenant at the request of a gateway.
func (t *pathTable) introduce(gateway record.NodeID, ref record.Ref) (*leasePaths, error) {
	t.p.mu.Lock()
	l := t.p.leases.all[ref]
	t.p.mu.Unlock()
	switch {
	case l == nil || l.ended():
		return nil, wire.Refuse(wire.NotFound, "this node has no such running lease")
	case !isParty(gateway, l.job, l.signed):
		return nil, wire.Refuse(wire.Denied, "the lease belongs to another gateway")
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	paths := t.leases[ref]
	if paths == nil {
		if !t.p.background(func(context.Context) { t.removeWhenEnded(l) }) {
			return nil, lost(errShuttingDown)
		}
		paths = &leasePaths{lease: l, introductions: rate.NewLimiter(punchRate, punchBurst)}
		t.leases[ref] = paths
	}
	if !paths.introductions.Allow() {
		return nil, &wire.Error{Code: wire.Unavailable, Text: "the lease has too many new paths", Next: "try again"}
	}
	return paths, nil
}

func (t *pathTable) removeWhenEnded(l *lease) {
	<-l.finish
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.leases, l.signed.Ref())
}

// background runs f in a goroutine that the provider waits for. It returns false if the provider is shutting down.
func (p *Provider) background(f func(context.Context)) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	ctx := p.runCtx
	if ctx == nil || p.closed {
		return false
	}
	p.runs.Go(func() { f(ctx) })
	return true
}

// punch sends punch packets to a lease's tenant, and returns this node's own addresses.
func (t *pathTable) punch(_ context.Context, c wire.Caller, q wire.PunchRequest) (wire.Candidates, error) {
	paths, err := t.introduce(c.ID, q.Lease)
	if err != nil {
		return wire.Candidates{}, err
	}
	paths.hub.CompareAndSwap(nil, q.Hub)
	targets := paths.targets(q, candidate.PeerAt(c.Addr).Seen.Addr().IsLoopback())
	t.p.background(func(ctx context.Context) { t.endpoint.Punch(ctx, q.Token, targets) })
	return wire.Candidates{Addrs: t.endpoint.Candidates()}, nil
}

// targets returns the addresses to punch, and charges the unverified ones to the lease.
func (l *leasePaths) targets(q wire.PunchRequest, localGateway bool) []netip.AddrPort {
	list := observedTarget(q.Observed, localGateway)
	for _, a := range candidate.Parse(q.Claimed) {
		if !a.Addr().IsLoopback() && l.claimed.Add(1) <= maxClaimed {
			list = append(list, a)
		}
	}
	return list
}

// observedTarget returns the address at which a gateway saw a peer, if it may be punched. Only a gateway on this
// machine can have observed a loopback address.
func observedTarget(observed []string, localGateway bool) []netip.AddrPort {
	return slices.DeleteFunc(candidate.Parse(observed[:min(len(observed), 1)]), func(a netip.AddrPort) bool {
		return a.Addr().IsLoopback() && !localGateway
	})
}

// acceptRelay serves a connection that a gateway relays from a lease's tenant. The gateway closes the relay when the
// lease ends, and the provider does so itself a little later.
func (t *pathTable) acceptRelay(
	ctx context.Context, c wire.Caller, q wire.Relayed, accept wire.Accept[wire.Ack],
) error {
	paths, err := t.introduce(c.ID, q.Lease)
	if err != nil {
		return err
	}
	defer paths.relays.Add(-1)
	if paths.relays.Add(1) > maxLeaseRelays {
		return &wire.Error{Code: wire.Unavailable, Text: "relay: the lease has too many relays", Next: "try again"}
	}
	s, err := accept(wire.Ack{})
	if err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(ctx)
	var watch sync.WaitGroup
	defer watch.Wait()
	defer cancel()
	watch.Go(func() {
		defer cancel()
		select {
		case <-paths.lease.finish:
			delay.Sleep(ctx, relayLinger)
		case <-ctx.Done():
		}
	})
	return t.endpoint.AcceptRelay(ctx, mesh.Relay{Stream: s, Via: c.ID, Why: fmt.Sprintf("%.*s", maxWhy, q.Why)})
}
