// Package quorum replicates one ledger across several keepers. It orders batches of entries with hashicorp/raft
// over caller-supplied streams, which are QUIC in production.
//
// Raft decides only the order. Each keeper verifies every entry before storing it, applies the batches to its own
// ledger, and signs only what it has committed. A tree head is valid once a quorum of keepers has signed it, so a
// dishonest minority is detected, but a dishonest majority is not. A batch that Order has acknowledged is on the
// disks of a majority. A Member is safe for concurrent use.
package quorum

import (
	"cmp"
	"context"
	"crypto"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/hashicorp/raft"
	"golang.org/x/sync/errgroup"

	"idlemesh/ledger"
	"idlemesh/ledger/record"
)

// Config configures a Member.
type Config struct {
	// The first four fields are required:
	//   - Ledger is this keeper's ledger.
	//   - Key signs this keeper's tree heads.
	//   - Mesh lists all keepers.
	//   - Open opens a stream to another keeper, which must pass its end of the stream to Serve. Streams should
	//     support SetDeadline like a net.Conn.
	Ledger *ledger.Ledger
	Key    crypto.Signer
	Mesh   record.Signed[record.Mesh]
	Open   func(ctx context.Context, to record.NodeID) (io.ReadWriteCloser, error)

	// Members returns the mesh with the membership changes that this keeper has verified from other sources. With it,
	// a keeper that was down during a change accepts a new leader. Nil means that only the ledger is used.
	Members func() record.Signed[record.Mesh]
	// FS is the file system. Nil means the operating system's.
	FS vfs.FS
	// Heartbeat is the raft timeout, from which raft's heartbeat, election and leader lease timeouts are derived. A
	// follower starts an election after the leader has been silent for this long, and a leader steps down after a
	// majority has. It should be the same on all keepers, and at least five times their longest round trip. Zero means
	// 300 ms, which suits a LAN. The minimum is 5 ms.
	Heartbeat time.Duration
	// CommitTimeout is the interval at which an idle leader tells its followers the commit index. Zero means 20 ms.
	CommitTimeout time.Duration
	// Stall is how long a leader that cannot commit waits before it steps down. Zero means 5 s or three times
	// Heartbeat, whichever is longer.
	Stall time.Duration
	// Trailing is how many batches the raft log retains for lagging keepers. A keeper that is further behind receives
	// a copy of the ledger. Zero means 2048.
	Trailing uint64
	// MinFree is the disk space in bytes below which batches are refused. Zero means
	// 64 MiB.
	MinFree uint64
	// Now is the clock used to stamp and validate batches. Nil means time.Now.
	Now func() time.Time
	// Log receives events. Nil means slog.Default().
	Log *slog.Logger
}

// minHeartbeat is the shortest timeout that hashicorp/raft accepts.
const minHeartbeat = 5 * time.Millisecond

func (c Config) withDefaults() Config {
	if c.FS == nil {
		c.FS = vfs.Default
	}
	if c.Now == nil {
		c.Now = time.Now
	}
	c.Heartbeat = cmp.Or(c.Heartbeat, 300*time.Millisecond)
	c.Stall = cmp.Or(c.Stall, max(5*time.Second, 3*c.Heartbeat))
	c.Trailing = cmp.Or(c.Trailing, 2048)
	c.MinFree = cmp.Or(c.MinFree, 64<<20)
	c.Log = cmp.Or(c.Log, slog.Default())
	return c
}

// current returns the mesh with the newest membership changes that this keeper knows.
func (c Config) current() record.Signed[record.Mesh] {
	newest := c.Ledger.Mesh()
	others := []record.Signed[record.Mesh]{c.Mesh}
	if c.Members != nil {
		others = append(others, c.Members())
	}
	for _, m := range others {
		if m.Value.MemberChanges() > newest.Value.MemberChanges() {
			newest = m
		}
	}
	return newest
}

// Errors that callers branch on.
var (
	// ErrNoLeader is returned when there is no leader, or the leader was lost while a batch was in flight. The
	// batch's outcome is unknown, so retry it with the same idempotency keys.
	ErrNoLeader = fmt.Errorf("%w: the keepers have no leader", ledger.ErrUnordered)
	// ErrClock is returned when a batch's timestamp differs from a keeper's clock by more than 30 seconds.
	ErrClock = errors.New("ledger time and the keeper's clock are too far apart")
	// ErrMember is returned for an invalid membership change.
	ErrMember = errors.New("invalid keeper membership change")
)

// A NotLeaderError is returned by a follower and names the leader to retry with. It wraps ledger.ErrUnordered.
type NotLeaderError struct{ Leader record.NodeID }

// Error names the leader.
func (e *NotLeaderError) Error() string {
	return "this keeper is a follower; the leader is " + e.Leader.Short()
}

// Unwrap returns ledger.ErrUnordered.
func (e *NotLeaderError) Unwrap() error { return ledger.ErrUnordered }

// A Member is one keeper's node in the raft cluster. It implements ledger.Orderer and is safe for concurrent use.
type Member struct {
	cfg    Config
	dir    string
	id     record.NodeID
	name   serverName
	logs   *store
	snaps  *snapshotStore
	layer  *streamLayer
	fsm    *ledgerFSM
	heads  quorumHead
	halted chan struct{} // closed when a fatal error is stored in fatalErr

	forming atomic.Bool // set from the wait in awaitCluster until raft runs, so that peers never miss a founder

	mu       sync.Mutex
	raft     *raft.Raft // nil unless Run is active
	term     uint64     // latest term in which this keeper was leader and had applied all batches of earlier terms
	fatalErr error

	conflicts int // number of conflicting tree heads seen since Open
}

// Open opens the member's raft state in dir. The caller must then call Run and finally Close.
func Open(dir string, c Config) (*Member, error) {
	c = c.withDefaults()
	m := &Member{cfg: c, dir: dir, halted: make(chan struct{})}
	if err := m.open(dir); err != nil {
		return nil, fmt.Errorf("open quorum %s: %w", dir, errors.Join(err, m.Close()))
	}
	return m, nil
}

func (m *Member) open(dir string) (err error) {
	if m.cfg.Heartbeat < minHeartbeat {
		return fmt.Errorf("raft timeout %v is too short: use at least %v", m.cfg.Heartbeat, minHeartbeat)
	}
	id, err := keeperOf(m.cfg.current().Value, m.cfg.Key)
	if err != nil {
		return err
	}
	m.id = id
	if err := m.cfg.FS.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	if m.logs, err = openStore(m.cfg.FS, m.cfg.FS.PathJoin(dir, "log"), m.cfg.MinFree, m.cfg.Log); err != nil {
		return err
	}
	incarnation, err := m.logs.incarnation()
	if err != nil {
		return err
	}
	m.name = serverName{m.id, incarnation}
	m.layer = newStreamLayer(m.name, m.cfg)
	m.fsm = newLedgerFSM(m.cfg, m.halt)
	m.heads.init(m.cfg.Ledger)
	if m.snaps, err = openSnapshots(m.cfg, dir, m.snapshotHead); err != nil {
		return err
	}
	if err := m.foundCluster(); err != nil {
		return err
	}
	return m.checkLogComplete()
}

// checkLogComplete detects a raft log that has lost data: it returns an error if the ledger has applied a batch from
// the log that the log no longer reaches. Batches that arrived in a copy of the ledger do not count. A completely
// empty raft log is allowed, because the keeper then rejoins the cluster under a new identity; see serverName. Its
// ledger is then treated like such a copy.
func (m *Member) checkLogComplete() error {
	last, err := m.logs.LastIndex()
	if err != nil {
		return err
	}
	last = max(last, m.snaps.index())
	_, adopted := m.snaps.state()
	switch applied := m.cfg.Ledger.RaftIndex(); {
	case applied <= max(last, adopted):
		return nil
	case last == 0:
		return m.snaps.adoptLedger()
	default:
		return fmt.Errorf("%w: the raft log ends at %d but the ledger is at %d; "+
			"move the directory away so that this keeper rejoins", ledger.ErrCorrupt, last, applied)
	}
}

// Close closes the files. Run must have returned.
func (m *Member) Close() error {
	if m.logs == nil {
		return nil
	}
	return m.logs.close()
}

// Run participates in the cluster until ctx is cancelled; a leader then transfers leadership before returning. An
// error means that this keeper cannot continue, for example because its disk has failed.
func (m *Member) Run(ctx context.Context) error {
	defer m.forming.Store(false)
	if start, err := m.awaitCluster(ctx); err != nil {
		return fmt.Errorf("quorum: %w", err)
	} else if !start {
		return nil
	}
	trans := newValidatingTransport(m)
	m.logs.failed = func(err error) {
		_ = m.layer.Close() // Close always returns nil.
		m.halt(fmt.Errorf("write the raft log: %w", err))
	}
	r, err := raft.NewRaft(m.raftConfig(), m.fsm, cached(m.logs), m.logs, m.snaps, trans)
	if err != nil {
		return fmt.Errorf("quorum: %w", errors.Join(err, trans.close()))
	}
	m.setRaft(r)
	m.forming.Store(false)
	working, done := context.WithCancel(context.WithoutCancel(ctx))
	defer done()
	g, working := errgroup.WithContext(working)
	for _, f := range []func(context.Context){trans.run, m.cosign, m.join, m.promoteLoop} {
		g.Go(func() error { f(working); return nil })
	}
	select {
	case <-ctx.Done():
		if r.State() == raft.Leader {
			// A leader that is cut off would wait for raft's network timeouts. If the transfer fails or is
			// interrupted, the others hold an election.
			giveUp := time.AfterFunc(4*m.cfg.Heartbeat, trans.disconnect)
			_ = r.LeadershipTransfer().Error()
			giveUp.Stop()
		}
	case <-m.halted:
	}
	m.setRaft(nil)
	m.fsm.stop()
	m.logs.guard.Interrupt()
	shutdown := r.Shutdown()
	trans.disconnect()
	err = shutdown.Error()
	done()
	_ = g.Wait() // The goroutines always return nil.
	return errors.Join(m.fatalError(), err, trans.close())
}

func (m *Member) raftConfig() *raft.Config {
	c := raft.DefaultConfig()
	c.LocalID = m.name.server()
	// Raft requires lease <= heartbeat <= election. Equal values give the fastest failover for a given lease.
	c.HeartbeatTimeout, c.ElectionTimeout, c.LeaderLeaseTimeout = m.cfg.Heartbeat, m.cfg.Heartbeat, m.cfg.Heartbeat
	c.CommitTimeout = cmp.Or(m.cfg.CommitTimeout, 20*time.Millisecond)
	c.MaxAppendEntries, c.BatchApplyCh = maxAppend, true
	c.TrailingLogs, c.SnapshotThreshold, c.SnapshotInterval = m.cfg.Trailing, 2*m.cfg.Trailing, time.Minute
	c.NoSnapshotRestoreOnStart = true // The ledger is already durable, so there is nothing to restore.
	c.ShutdownOnRemove = false
	c.NoLegacyTelemetry = true
	c.Logger = logger(m.cfg.Log)
	return c
}

func (m *Member) setRaft(r *raft.Raft) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.raft = r
}

func (m *Member) running() *raft.Raft {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.raft
}

// halt stops this member permanently. Only the first error is kept.
func (m *Member) halt(why error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.fatalErr == nil {
		m.fatalErr = why
		m.cfg.Log.Error("quorum: keeper stopping after a fatal error", "err", why)
		close(m.halted)
	}
}

func (m *Member) fatalError() error {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.fatalErr
}

// Leader returns the current leader, if this keeper knows one.
func (m *Member) Leader() (id record.NodeID, ok bool) {
	r := m.running()
	if r == nil {
		return id, false
	}
	_, server := r.LeaderWithID()
	n, err := parseName(string(server))
	return n.id, err == nil
}

// keeperOf returns the ID of the keeper in m that holds key.
func keeperOf(m record.Mesh, key crypto.Signer) (record.NodeID, error) {
	for _, k := range m.Keepers {
		if keyMatches(key, k.Key) {
			return k.Key.ID(), nil
		}
	}
	return record.NodeID{}, fmt.Errorf("%w: this key is not a keeper of the mesh", ErrMember)
}
