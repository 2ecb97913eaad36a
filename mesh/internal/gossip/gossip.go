// Package gossip detects failed gateways with hashicorp/memberlist, which implements SWIM.
//
// Each gateway probes one other per interval, and asks others to probe it before it suspects a failure. The load per
// gateway is therefore constant, and one broken link does not make a gateway count as down. Messages travel as RPCs
// that only the mesh's gateways may call, because one forged message could evict a member.
//
// A Detector is safe for concurrent use.
package gossip

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/memberlist"

	"idlemesh/ledger/record"
	"idlemesh/mesh/delay"
	"idlemesh/mesh/wire"
)

const (
	// probeInterval also limits the round-trip time between two gateways that probe each other.
	probeInterval = 500 * time.Millisecond
	// ShutdownLag is how long memberlist's last probe can outlive Run. The library offers no way to wait for it.
	ShutdownLag = maxBackoff * probeInterval
	// maxBackoff is the factor by which an overloaded gateway slows its probes down.
	maxBackoff = 4
)

// Config configures a Detector. All fields are required.
type Config struct {
	Self   record.NodeID
	Picker *wire.Picker
	// Members returns the mesh's current gateways.
	Members func() []record.NodeID
	// Ready reports whether this gateway can serve jobs.
	Ready func() bool
	// Report receives whether another gateway is alive and ready. It must not block.
	Report func(id record.NodeID, up bool)
	Log    *slog.Logger
}

// A Detector tracks the health of the other gateways.
type Detector struct {
	cfg       Config
	transport *transport
	ready     atomic.Bool // the value that this gateway gossips

	mu    sync.Mutex
	peers map[record.NodeID]*peer
}

// A peer holds what is known about another gateway.
type peer struct {
	joined   bool // memberlist lists the gateway as alive
	ready    bool // valid if joined
	greeting bool // a direct check is in progress
}

// New returns a detector, and registers its RPCs on m.
func New(c Config, m *wire.Mux) *Detector {
	return &Detector{cfg: c, transport: newTransport(c, m), peers: map[record.NodeID]*peer{}}
}

// Run takes part in the gossip until ctx is cancelled. It may be called once.
func (d *Detector) Run(ctx context.Context) error {
	var checks sync.WaitGroup
	defer checks.Wait()
	d.ready.Store(d.cfg.Ready())
	d.transport.start(ctx)
	defer d.transport.wait()
	list, err := memberlist.Create(d.memberlistConfig())
	if err != nil {
		return fmt.Errorf("gossip: %w", err)
	}
	defer list.Shutdown()
	for on := true; on; on = delay.Sleep(ctx, probeInterval/2) {
		if ready := d.cfg.Ready(); d.ready.Swap(ready) != ready {
			_ = list.UpdateNode(time.Nanosecond) // The error only says that the queued update is not sent yet.
		}
		for _, id := range d.refresh() {
			checks.Go(func() { d.greet(ctx, list, id) })
		}
	}
	return nil
}

func (d *Detector) memberlistConfig() *memberlist.Config {
	c := memberlist.DefaultLANConfig()
	c.Name, c.Transport = d.cfg.Self.String(), d.transport
	c.Delegate, c.Events, c.Ping = delegate{d}, delegate{d}, delegate{d}
	// The detector reports each change itself, so the library's lines get a level that no node prints.
	c.Logger = slog.NewLogLogger(d.cfg.Log.Handler(), slog.LevelDebug-4)
	c.ProbeInterval, c.ProbeTimeout, c.AwarenessMaxMultiplier = probeInterval, probeInterval/2, maxBackoff
	// With up to ten gateways, a suspect has 1.5 seconds to refute, or 3 if no other gateway suspects it.
	c.SuspicionMult, c.SuspicionMaxTimeoutMult = 3, 2
	c.TCPTimeout = sendTimeout
	c.DisableTcpPings = true // Packets and streams share one connection, so a second ping would prove nothing.
	c.EnableCompression = false
	return c
}

// refresh reports the state of the gateways that have joined or were removed. It returns the other gateways, unless
// they are already being checked.
func (d *Detector) refresh() (unjoined []record.NodeID) {
	members := d.cfg.Members()
	d.mu.Lock()
	defer d.mu.Unlock()
	for id := range d.peers {
		if !slices.Contains(members, id) {
			d.cfg.Report(id, false)
		}
	}
	for _, id := range members {
		if id == d.cfg.Self {
			continue
		}
		if p := d.peerLocked(id); p.joined {
			d.cfg.Report(id, p.ready)
		} else if !p.greeting {
			p.greeting, unjoined = true, append(unjoined, id)
		}
	}
	return unjoined
}

func (d *Detector) peerLocked(id record.NodeID) *peer {
	if d.peers[id] == nil {
		d.peers[id] = &peer{}
	}
	return d.peers[id]
}

// greet checks a gateway that is not in the gossip, and invites it to join. This forms the group and heals partitions.
func (d *Detector) greet(ctx context.Context, list *memberlist.Memberlist, id record.NodeID) {
	short, cancel := context.WithTimeout(ctx, d.cfg.Picker.Timeout(id))
	defer cancel()
	rep, err := wire.Greet(short, d.cfg.Picker, id)
	if ctx.Err() != nil {
		return
	}
	d.mu.Lock()
	if !d.peers[id].joined {
		d.cfg.Picker.Report(id, err == nil)
		d.cfg.Report(id, err == nil && rep.Ready)
	}
	d.mu.Unlock()
	if err == nil {
		_, _ = list.Join([]string{addrOf(id).String()}) // The next greeting tries again.
	}
	delay.Sleep(ctx, probeInterval)
	d.mu.Lock()
	defer d.mu.Unlock()
	d.peers[id].greeting = false
}

// observe records a change in memberlist's view of a node. It does so for a removed gateway too, which may be added
// again.
func (d *Detector) observe(n *memberlist.Node, alive bool) {
	id, err := record.ParseNodeID(n.Name)
	if err != nil || id == d.cfg.Self {
		return
	}
	member := slices.Contains(d.cfg.Members(), id)
	d.mu.Lock()
	defer d.mu.Unlock()
	p := d.peerLocked(id)
	p.joined, p.ready = alive, alive && len(n.Meta) > 0 && n.Meta[0]&readyBit != 0
	if member {
		d.cfg.Picker.Report(id, alive)
		d.cfg.Report(id, p.ready)
	}
}

// readyBit is set in the first byte of a gateway's metadata while it can serve jobs.
const readyBit = 1

// A delegate implements memberlist's callbacks.
type delegate struct{ d *Detector }

func (x delegate) NotifyJoin(n *memberlist.Node)   { x.d.observe(n, true) }
func (x delegate) NotifyUpdate(n *memberlist.Node) { x.d.observe(n, true) }
func (x delegate) NotifyLeave(n *memberlist.Node)  { x.d.observe(n, false) }

func (x delegate) NodeMeta(int) []byte {
	if x.d.ready.Load() {
		return []byte{readyBit}
	}
	return []byte{0}
}

func (x delegate) NotifyPingComplete(n *memberlist.Node, rtt time.Duration, _ []byte) {
	if id, ok := x.d.transport.memberAt(n.Address()); ok {
		x.d.cfg.Picker.Report(id, true)
		x.d.cfg.Picker.ReportRTT(id, rtt)
	}
}

func (delegate) AckPayload() []byte              { return nil }
func (delegate) NotifyMsg([]byte)                {}
func (delegate) GetBroadcasts(int, int) [][]byte { return nil }
func (delegate) LocalState(bool) []byte          { return nil }
func (delegate) MergeRemoteState([]byte, bool)   {}
