// Package node assembles a node from its roles and runs it.
//
// It contains no business logic. It opens the resources that the roles need, registers their RPCs behind a single
// authorization table, and waits for them to stop. Single-node mode, `meshctl dev` and multi-machine meshes all use
// the same Node, which is safe for concurrent use.
package node

import (
	"cmp"
	"context"
	"crypto"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"idlemesh/ledger"
	"idlemesh/ledger/quorum"
	"idlemesh/ledger/record"
	"idlemesh/mesh/auditor"
	"idlemesh/mesh/blob"
	"idlemesh/mesh/gateway"
	"idlemesh/mesh/identity"
	"idlemesh/mesh/internal/check"
	"idlemesh/mesh/internal/clock"
	"idlemesh/mesh/keeper"
	"idlemesh/mesh/provider"
	"idlemesh/mesh/provider/policy"
	"idlemesh/mesh/transport"
	"idlemesh/mesh/wire"
	"idlemesh/mesh/wire/author"
	"idlemesh/sandbox"
)

// Config selects a node's roles and configures them.
type Config struct {
	// Dir holds the node's files: ledger, blobs, compiled modules. Empty means the
	// working directory.
	Dir string
	// These fields enable the node's roles. A node can have several.
	Gateway, Provider, Keeper, Witness bool
	// Auditor lets the node verify results by replaying tasks. With it, a gateway audits a sample of its tasks, and a
	// keeper judges disputes.
	Auditor bool
	// Policy says what the provider sells, and Sensor monitors its device.
	Policy policy.Policy
	Sensor provider.Sensor
	// Devices describes each device in Workers.Devices, and replaces Sensor.
	Devices []provider.Device
	// Presence reads the signals under the policy's reclaim-on. If it is nil, they never reclaim the device.
	Presence provider.PresenceFunc
	// Machine is the computer that the provider shares with its owner. See provider.Config.
	Machine provider.Machine
	// Gauge is roughly how long the device benchmark should take. The benchmark runs only if no result is stored. See
	// provider.Config.
	Gauge time.Duration
	// PauseFile is the path of the file that keeps the owner's pause across restarts. Empty means that none does.
	PauseFile string
	// Operator identifies an additional key that may pause, drain and resume the provider. The node's own key may
	// always do so.
	Operator record.NodeID
	// Owner is the Operator's private key, or nil. A team's keeper signs with it the removals that it repeats.
	Owner crypto.Signer
	// Workers configures the pool of worker processes.
	Workers sandbox.Config
	// CheckMemory limits the device memory of a task that a gateway recomputes on its CPU, in bytes. Zero means 1 GiB.
	CheckMemory uint64
	// FreeSpace returns the free bytes on the disk of the blob store. Nil means blob.FreeSpace.
	FreeSpace func(dir string) (uint64, error)
	// BeforeWrite lets tests fail the writes of the blob store. See blob.Config.
	BeforeWrite func() error
	// Ledger configures the keeper's ledger.
	Ledger ledger.Config
	// Heartbeat is the raft timeout, which sets the heartbeat, election and leader lease timeouts. Zero means 300 ms.
	// See quorum.Config.
	Heartbeat time.Duration
	// CommitTimeout is the interval at which an idle raft leader sends its commit index. Zero means 20 ms.
	CommitTimeout time.Duration
	// Backups is the directory to which a keeper backs up its ledger after each BackupEvery. Empty means that it does not.
	Backups string
	// BackupEvery is the interval between scheduled backups. Zero means 6 hours.
	BackupEvery time.Duration
	// Packets is the packet connection that QUIC uses. If it is nil, the node opens a UDP socket on the Listen
	// address.
	Packets net.PacketConn
	// Listen is the UDP address to listen on. Empty means a random port on the loopback interface. If the mesh file
	// lists an address for this node, the node also accepts TCP connections on the Listen address.
	Listen string
	// Addrs maps node IDs to host:port addresses that replace the ones in the mesh file.
	Addrs map[record.NodeID]string
	// Members is the file that stores the mesh's membership chain. Empty means that it is fetched after each start.
	Members string
	// Network holds optional settings, such as the TCP fallback and extra addresses.
	Network Network
	// Patience is how long a newly started gateway waits for providers to advertise before it fails jobs for lack of
	// a provider. See gateway.Config.
	Patience time.Duration
	// SingleNode declares that this node is the only provider, so that jobs need not wait for others to connect.
	SingleNode bool
	// Closed makes the Operator and the keys in the mesh file the only members, as a team admits only its own.
	// The gateway then also trusts the speed of this node's own devices.
	Closed bool
	// Suspended lists jobs from an earlier process whose tasks must not start until someone watches the job.
	Suspended []record.Ref
	// Quota and MinQuota limit the bytes that a gateway stores per account. See gateway.Config.
	Quota, MinQuota int64
	// Hub and HubTransport let a gateway fetch public weights. See gateway.Config.
	Hub          string
	HubTransport http.RoundTripper
	// SaveEvery is the interval between a task's snapshots. See provider.Config.
	SaveEvery time.Duration
	// Bundled returns a module of this release by name. A gateway lets only those modules reject parts of a result. Nil
	// means that it has none.
	Bundled func(ctx context.Context, name string) ([]byte, error)
	// Opened, unless it is nil, receives the node before Open returns it.
	Opened func(*Node)
	// Version is the version string that the Status RPC reports.
	Version string
	// Now is the system clock. Nil means time.Now. The node ignores a jump of it that its peers contradict.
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
	view     *wire.View // the mesh with the members in force
	endpoint *transport.Endpoint
	picker   *wire.Picker // shares the health of keepers and gateways among the roles
	blobs    *blob.Store
	author   *author.Author
	owner    *author.Author // nil unless this node belongs to a team, and has Config.Owner
	pool     *sandbox.Pool
	checker  *check.Runner // nil unless this node is a gateway or a keeper
	mux      wire.Mux
	gateway  *gateway.Gateway
	provider *provider.Provider
	keeper   *keeper.Keeper
	auditor  *auditor.Auditor
	ledger   *ledger.Ledger                // nil unless this node is a keeper
	quorum   atomic.Pointer[quorum.Member] // nil unless this node is a keeper that runs Raft
	runs     []func(context.Context) error
	closers  []func() error
	since    record.Millis
	ready    chan struct{}

	clock      *clock.Clock
	clockCheck clockCheck
	tasks      keeperTasks
	usage      usage
	disk       atomic.Pointer[diskStatus]
	duplicate  atomic.Pointer[wire.Problem] // set while another node holds the key
	outdated   atomic.Pointer[wire.Problem] // set while the mesh has a release that this node lacks
	askingPeer atomic.Bool                  // limits learnMembersFrom to one peer at a time

	keepingLost sync.Mutex // lets one report at a time change lostDir

	mu         sync.Mutex
	lastActive time.Time // last time the node was active
}

// Open assembles a node of mesh m with the given key. The caller must call Run, which also releases the node's
// resources. Errors from the ledger, the blob store and the socket are wrapped, so errors.Is works on them.
func Open(key identity.Key, m record.Signed[record.Mesh], c Config) (*Node, error) {
	if err := m.Value.CheckLevel(); err != nil {
		return nil, fmt.Errorf("open node: %w", err)
	}
	if c.Now == nil {
		c.Now = time.Now
	}
	c.Log = cmp.Or(c.Log, slog.Default())
	n := &Node{cfg: c, key: key, mesh: m, since: record.At(c.Now()), lastActive: time.Now(), ready: make(chan struct{})}
	n.clock, n.clockCheck.answered = clock.New(c.Now), make(chan struct{})
	n.cfg.Now, n.runs = n.clock.Now, append(n.runs, n.watchClock)
	for _, step := range []func() error{
		n.connect, n.openBlobs, n.openKeeper, n.openChecker, n.openGateway, n.openAuditor, n.openProvider,
		n.openWitness, n.openCopy, n.openForks, n.openPaths, n.exportStatus,
	} {
		if err := step(); err != nil {
			n.close()
			return nil, fmt.Errorf("open node: %w", err)
		}
	}
	wire.Handle(&n.mux, wire.Status, n.status)
	wire.Handle(&n.mux, wire.Health, n.health)
	wire.Handle(&n.mux, wire.Duties, n.duties)
	wire.Handle(&n.mux, wire.Hello, n.hello)
	wire.Handle(&n.mux, wire.FreeCaches, n.freeCaches)
	wire.Handle(&n.mux, wire.MeshFile, n.meshFile)
	wire.Handle(&n.mux, wire.MeshFile2, n.meshFile)
	wire.Handle(&n.mux, wire.Members, n.memberChain)
	if c.Opened != nil {
		c.Opened(n)
	}
	return n, nil
}

// ID returns the node's ID.
func (n *Node) ID() record.NodeID { return n.key.ID() }

// Addr returns the address that the node listens on.
func (n *Node) Addr() net.Addr { return n.endpoint.Addr() }

// Ready returns a channel that is closed once the node is serving.
func (n *Node) Ready() <-chan struct{} { return n.ready }

// ErrRestart is returned by Run if the node must be opened again, because the ledger was restored under its gateway.
var ErrRestart = gateway.ErrLedgerDiverged

// Run serves until ctx is cancelled. It then waits for all roles and workers to stop, and releases the node's
// resources.
func (n *Node) Run(ctx context.Context) error {
	// The socket must stay open until all roles have stopped, because they notify their peers while shutting down.
	serving, shut := context.WithCancel(context.WithoutCancel(ctx))
	defer shut()
	running, stopRoles := context.WithCancelCause(context.WithoutCancel(ctx))
	defer stopRoles(nil)
	g, running := errgroup.WithContext(running)
	g.Go(func() error {
		return n.endpoint.Serve(serving, n.handlers())
	})
	var roles sync.WaitGroup
	start := func(runs ...func(context.Context) error) {
		for _, run := range runs {
			roles.Add(1)
			g.Go(func() error {
				defer roles.Done()
				return run(running)
			})
		}
	}
	start(n.logProblems, n.watchDisk, func(ctx context.Context) error {
		return n.guardKey(ctx, func() { start(n.runs...) })
	})
	close(n.ready)
	select {
	case <-running.Done():
	case <-ctx.Done():
		n.saveServices()
		stopRoles(context.Cause(ctx))
	}
	roles.Wait()
	shut()
	err := g.Wait()
	n.close()
	return err
}

func (n *Node) close() {
	for _, closer := range slices.Backward(n.closers) {
		if err := closer(); err != nil {
			n.cfg.Log.Warn("close", "err", err)
		}
	}
	n.closers = nil
}

// touch records activity, which resets the idle time.
func (n *Node) touch() {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.lastActive = time.Now()
}

// diskReserve is the disk space, in bytes, that the blob store must leave free. It is more than the ledger needs to
// accept writes, so running jobs can still be settled after the blob store has run out of space.
const diskReserve = 96 << 20

func (n *Node) openBlobs() (err error) {
	n.blobs, err = blob.Open(filepath.Join(n.cfg.Dir, "blobs"), n.endpoint, blob.Config{
		Size: max(10<<30, max(n.cfg.Quota, n.cfg.MinQuota)+5<<30), Elastic: true, Reserve: diskReserve,
		FreeSpace: n.cfg.FreeSpace, BeforeWrite: n.cfg.BeforeWrite, May: n.authorizeBlob, Room: n.chargeQuota,
		// The store calls these two only for a peer that may write, which implies a gateway.
		Knows:    func(peer record.NodeID, ref record.Ref) bool { return n.gateway.MayUse(peer, ref) },
		Received: func(peer record.NodeID, refs ...record.Ref) { n.gateway.Uploaded(peer, refs...) },
		Now:      n.cfg.Now, Log: n.cfg.Log})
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
			if n.clockCheck.problem.Load() != nil { // A wrong clock must not delete data.
				continue
			}
			if err := n.blobs.Sweep(record.At(n.cfg.Now())); err != nil {
				n.cfg.Log.Warn("sweep blobs", "err", err)
			}
		}
	}
}

// authorizeBlob reports whether a peer may upload or download a blob. Uploads are accepted only by a gateway. A
// download is allowed if either the node's gateway role or its provider role permits it.
func (n *Node) authorizeBlob(peer record.NodeID, ref record.Ref, write bool) bool {
	if write {
		return n.gateway != nil && n.gateway.MayWrite(peer)
	}
	return n.provider != nil && n.provider.MayRead(peer, ref) || n.gateway != nil && n.gateway.MayRead(peer, ref)
}

// chargeQuota charges an upload to the peer's storage quota. It returns false and charges nothing if the upload would
// exceed the quota.
func (n *Node) chargeQuota(peer record.NodeID, ref record.Ref, size int64) bool {
	return n.gateway != nil && n.gateway.MayStore(peer, ref, size)
}
