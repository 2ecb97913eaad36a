// Package direct lets peers reach a provider without their messages passing through a gateway. Tenants call their
// services and measure round trips, other providers download inputs, and the tasks of a pool use a hub on this node.
//
// A peer gets access only through a gateway's introduction, and only for as long as the lease runs. The handlers are
// safe for concurrent use, and call the Node without holding a lock, except for Node.Go.
package direct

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
	"idlemesh/mesh/blob"
	"idlemesh/mesh/delay"
	"idlemesh/mesh/internal/candidate"
	"idlemesh/mesh/transport"
	"idlemesh/mesh/wire"
	"idlemesh/sandbox"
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

// A Node is what the handlers need from the provider.
type Node interface {
	// Lease returns a running or recent lease, or nil.
	Lease(record.Ref) Lease
	// Go runs f in a goroutine that the provider waits for. It returns false if the provider is shutting down.
	Go(f func(context.Context)) bool
	// Serves reports whether the owner's policy admits a tenant.
	Serves(ctx context.Context, tenant record.NodeID) bool
}

// A Lease is one run of a task.
type Lease interface {
	Ref() record.Ref
	IsParty(record.NodeID) bool
	// Done returns a channel that is closed when the lease ends.
	Done() <-chan struct{}

	// Inputs returns the sizes of the blobs that peers may be granted, or nil if they are not known yet.
	Inputs() map[record.Ref]int64
	// PeerJoined signals that another provider wants the same inputs.
	PeerJoined()

	// CountWaiting changes the number of unanswered requests, and returns the new one.
	CountWaiting(change int32) int32
	// NewRequest returns a request for the channel Requests, or an error if the task must not take it.
	NewRequest(data, signature []byte) (sandbox.Request, Response, error)
	Requests() chan<- sandbox.Request
}

// A Response is the future result of a request.
type Response interface {
	// Data returns a channel with room for the one response.
	Data() <-chan []byte
	// Sign returns the delivery of a response that has arrived, if it is wanted and the job has deliveries.
	Sign(wanted bool) (*record.Signed[record.Delivery], error)
}

func hasEnded(l Lease) bool {
	select {
	case <-l.Done():
		return true
	default:
		return false
	}
}

// Config configures the handlers. All fields are required.
type Config struct {
	Endpoint *transport.Endpoint // must be the one that serves the handlers
	Open     wire.Opener
	Blobs    *blob.Store
}

// A pathTable holds the leases whose tenants a gateway has introduced.
type pathTable struct {
	node   Node
	cfg    Config
	shares shareTable

	mu     sync.Mutex
	leases map[record.Ref]*leasePaths // An entry is removed when its lease ends.
}

// leasePaths holds the state of a lease that its tenant can reach.
type leasePaths struct {
	lease         Lease
	introductions *rate.Limiter
	claimed       atomic.Int64 // number of unverified addresses so far
	relays        atomic.Int32
	replies       replyCache
	hub           atomic.Pointer[record.NodeID] // the provider that runs the hub of the lease's pool, if any
	hosting       atomic.Bool                   // This node has been offered the hub of the lease's pool.
}

func (l *leasePaths) mayCall(peer record.NodeID) bool {
	hub := l.hub.Load()
	return l.lease.IsParty(peer) || hub != nil && *hub == peer
}

// RegisterPaths registers the RPCs of direct and relayed paths to a node's leases.
func RegisterPaths(m *wire.Mux, node Node, c Config) {
	t := &pathTable{node: node, cfg: c, leases: map[record.Ref]*leasePaths{}}
	wire.Handle(m, wire.Punch, t.punch)
	wire.HandleUpgrade(m, wire.AcceptRelay, t.acceptRelay)
	wire.Handle(m, wire.Invoke, t.invoke)
	wire.HandleUpgrade(m, wire.HostPool, t.hostPool)
	wire.Handle(m, wire.Share, t.share)
	wire.HandleUpgrade(m, wire.Chunks, t.chunks)
}

// introduce opens a running lease to its tenant at the request of a gateway.
func (t *pathTable) introduce(gateway record.NodeID, ref record.Ref) (*leasePaths, error) {
	l := t.node.Lease(ref)
	switch {
	case l == nil || hasEnded(l):
		return nil, wire.Refuse(wire.NotFound, "this node has no such running lease")
	case !l.IsParty(gateway):
		return nil, wire.Refuse(wire.Denied, "the lease belongs to another gateway")
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	paths := t.leases[ref]
	if paths == nil {
		if !t.node.Go(func(context.Context) { t.removeWhenEnded(l) }) {
			return nil, wire.Refuse(wire.Internal, wire.LostToShutdown)
		}
		paths = &leasePaths{lease: l, introductions: rate.NewLimiter(punchRate, punchBurst)}
		t.leases[ref] = paths
	}
	if !paths.introductions.Allow() {
		return nil, &wire.Error{Code: wire.Unavailable, Text: "the lease has too many new paths", Next: "try again"}
	}
	return paths, nil
}

func (t *pathTable) removeWhenEnded(l Lease) {
	<-l.Done()
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.leases, l.Ref())
}

// punch sends punch packets to a lease's tenant, and returns this node's own addresses.
func (t *pathTable) punch(_ context.Context, c wire.Caller, q wire.PunchRequest) (wire.Candidates, error) {
	paths, err := t.introduce(c.ID, q.Lease)
	if err != nil {
		return wire.Candidates{}, err
	}
	paths.hub.CompareAndSwap(nil, q.Hub)
	targets := paths.targets(q, candidate.PeerAt(c.Addr).Seen.Addr().IsLoopback())
	t.node.Go(func(ctx context.Context) { t.cfg.Endpoint.Punch(ctx, q.Token, targets) })
	return wire.Candidates{Addrs: t.cfg.Endpoint.Candidates()}, nil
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
		case <-paths.lease.Done():
			delay.Sleep(ctx, relayLinger)
		case <-ctx.Done():
		}
	})
	return t.cfg.Endpoint.AcceptRelay(ctx, transport.Relay{Stream: s, Via: c.ID, Why: fmt.Sprintf("%.*s", maxWhy, q.Why)})
}
