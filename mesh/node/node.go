// Package node assembles a node from its roles and runs it.
//
// It contains no business logic. It opens the resources that the roles need, registers their RPCs behind a single
// authorization table, and waits for them to stop. Single-node mode, `meshctl dev` and multi-machine meshes all use
// the same Node, which is safe for concurrent use.
package node

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"net"
	"path/filepath"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"idlemesh/ledger"
	"idlemesh/ledger/quorum"
	"idlemesh/ledger/record"
	"idlemesh/mesh"
	"idlemesh/mesh/author"
	"idlemesh/mesh/blob"
	"idlemesh/mesh/gateway"
	"idlemesh/mesh/identity"
	"idlemesh/mesh/keeper"
	"idlemesh/mesh/policy"
	"idlemesh/mesh/provider"
	"idlemesh/mesh/wire"
	"idlemesh/sandbox"
)

// Config selects a node's roles and configures them.
type Config struct {
	// Dir holds the node's files: ledger, blobs, compiled modules. Empty means the
	// working directory.
	Dir string
	// Gateway, Provider, Keeper and Witness are the roles.
	Gateway, Provider, Keeper, Witness bool
	// Auditor enables task replays. A gateway then audits a sample of its tasks, and a keeper judges disputes.
	Auditor bool
	// Policy says what the provider sells, and Sensor monitors its device.
	Policy policy.Policy
	Sensor provider.Sensor
	// Gauge is the approximate duration of the benchmark that runs if the device has no stored result. See
	// provider.Config.
	Gauge time.Duration
	// Operator is a key that may pause, drain and resume the provider. The node's own key always has that right.
	Operator record.NodeID
	// Workers configures the pool of worker processes.
	Workers sandbox.Config
	// Ledger configures the keeper's ledger.
	Ledger ledger.Config
	// Heartbeat is the raft heartbeat timeout. See quorum.Config.
	Heartbeat time.Duration
	// Packets is the packet connection that QUIC uses. If it is nil, the node opens a UDP socket on the Listen
	// address.
	Packets net.PacketConn
	// Listen is the UDP address to listen on. Empty means any loopback port. A gateway or keeper that has an address
	// in the mesh file also accepts TCP there.
	Listen string
	// Addrs overrides the mesh file's addresses, host:port.
	Addrs map[record.NodeID]string
	// Network holds optional settings, such as the TCP fallback and extra addresses.
	Network Network
	// Patience is how long jobs wait for a first provider after the gateway starts. See gateway.Config.
	Patience time.Duration
	// Quota limits the bytes that a gateway stores per account. See gateway.Config.
	Quota int64
	// SaveEvery is the interval between a task's snapshots. See provider.Config.
	SaveEvery time.Duration
	// Version is the version string that the Status RPC reports.
	Version string
	// Now returns the current time. Nil means time.Now.
	Now func() time.Time
	// Log receives events. Nil means slog.Default().
	Log *slog.Logger
}

// BenchFile is the name of the file in a node's directory that stores the device benchmark.
const BenchFile = "bench.cbor"

// A Node is one member of a mesh.
type Node struct {
	cfg      Config
	key      identity.Key
	mesh     record.Signed[record.Mesh]
	endpoint *mesh.Endpoint
	blobs    *blob.Store
	author   *author.Author
	pool     *sandbox.Pool
	mux      wire.Mux
	gateway  *gateway.Gateway
	provider *provider.Provider
	keeper   *keeper.Keeper
	quorum   *quorum.Member // nil unless this node is one of several keepers
	runs     []func(context.Context) error
	closers  []func() error
	since    record.Millis
	ready    chan struct{}

	mu         sync.Mutex
	lastActive time.Time // last time the node was active
}

// Open assembles a node of mesh m with the given key. The caller must call Run, which also releases the node's
// resources. Errors from the ledger, the blob store and the socket are wrapped, so errors.Is works on them.
func Open(key identity.Key, m record.Signed[record.Mesh], c Config) (*Node, error) {
	if c.Now == nil {
		c.Now = time.Now
	}
	c.Log = cmp.Or(c.Log, slog.Default())
	n := &Node{cfg: c, key: key, mesh: m, since: record.At(c.Now()), lastActive: c.Now(), ready: make(chan struct{})}
	for _, step := range []func() error{
		n.connect, n.openBlobs, n.openKeeper, n.openGateway, n.openAuditor, n.openProvider,
		n.openWitness, n.exportStatus,
	} {
		if err := step(); err != nil {
			n.close()
			return nil, fmt.Errorf("open node: %w", err)
		}
	}
	wire.Handle(&n.mux, wire.Status, n.status)
	wire.Handle(&n.mux, wire.MeshFile, func(context.Context, wire.Caller, wire.MeshRequest) (wire.MeshReply, error) {
		return wire.MeshReply{File: n.mesh}, nil
	})
	return n, nil
}

// ID returns the node's ID.
func (n *Node) ID() record.NodeID { return n.key.ID() }

// Addr returns the address that the node listens on.
func (n *Node) Addr() net.Addr { return n.endpoint.Addr() }

// Ready returns a channel that is closed once the node is serving.
func (n *Node) Ready() <-chan struct{} { return n.ready }

// Run serves until ctx ends, then waits for every role and worker and closes what Open
// opened.
func (n *Node) Run(ctx context.Context) error {
	// Roles notify their peers while shutting down, so the socket is closed last.
	serving, shut := context.WithCancel(context.WithoutCancel(ctx))
	defer shut()
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error {
		return n.endpoint.Serve(serving, n.handlers())
	})
	var roles sync.WaitGroup
	for _, run := range n.runs {
		roles.Add(1)
		g.Go(func() error {
			defer roles.Done()
			return run(ctx)
		})
	}
	close(n.ready)
	<-ctx.Done()
	roles.Wait()
	shut()
	err := g.Wait()
	n.close()
	return err
}

func (n *Node) close() {
	for i := len(n.closers) - 1; i >= 0; i-- {
		if err := n.closers[i](); err != nil {
			n.cfg.Log.Warn("close", "err", err)
		}
	}
	n.closers = nil
}

// touch records activity, which resets the idle time.
func (n *Node) touch() {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.lastActive = n.cfg.Now()
}

// diskReserve is the disk space, in bytes, that the blob store leaves free. It exceeds the ledger's own minimum, so
// that running jobs can still be settled when blobs fill the disk.
const diskReserve = 96 << 20

func (n *Node) openBlobs() (err error) {
	n.blobs, err = blob.Open(filepath.Join(n.cfg.Dir, "blobs"), n.endpoint, blob.Config{
		Size: max(10<<30, n.cfg.Quota+5<<30), Reserve: diskReserve, May: n.authorizeBlob, Room: n.chargeQuota,
		Now: n.cfg.Now, Log: n.cfg.Log})
	if err != nil {
		return err
	}
	n.closers = append(n.closers, n.blobs.Close)
	n.runs = append(n.runs, n.sweep)
	return nil
}

// sweep removes expired blobs once a minute.
func (n *Node) sweep(ctx context.Context) error {
	tick := time.NewTicker(time.Minute)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-tick.C:
			if err := n.blobs.Sweep(record.At(n.cfg.Now())); err != nil {
				n.cfg.Log.Warn("sweep blobs", "err", err)
			}
		}
	}
}

// authorizeBlob decides whether a peer may upload or download a blob. Only a gateway accepts uploads, while both the
// gateway and the provider role can allow a download.
func (n *Node) authorizeBlob(peer record.NodeID, ref record.Ref, write bool) bool {
	if write {
		return n.gateway != nil && n.gateway.MayWrite(peer)
	}
	return n.provider != nil && n.provider.MayRead(peer, ref) || n.gateway != nil && n.gateway.MayRead(peer, ref)
}

// chargeQuota reports whether an upload fits in the peer's quota, and counts it if so.
func (n *Node) chargeQuota(peer record.NodeID, ref record.Ref, size int64) bool {
	return n.gateway != nil && n.gateway.MayStore(peer, ref, size)
}
