package quorum_test

import (
	"cmp"
	"context"
	"crypto/ed25519"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"idlemesh/ledger"
	"idlemesh/ledger/quorum"
	"idlemesh/ledger/record"
	"idlemesh/ledger/tree"
)

func newKey(b byte) ed25519.PrivateKey {
	seed := sha256.Sum256([]byte{b})
	return ed25519.NewKeyFromSeed(seed[:])
}

func public(k ed25519.PrivateKey) record.PublicKey {
	return record.PublicKey(k.Public().(ed25519.PublicKey))
}

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// A cluster runs the keepers of one mesh in one process, connected by in-memory streams.
type cluster struct {
	t    testing.TB
	mint ed25519.PrivateKey
	mesh record.Signed[record.Mesh]
	all  []*testKeeper

	// These optional fields must be set before the keepers start.
	log     *slog.Logger
	timeout time.Duration // replaces heartbeat
	rtt     time.Duration // delay of opening a stream, and of each reply

	mu          sync.Mutex
	partitioned map[*testKeeper]bool // keepers that are partitioned from all others
}

// A testKeeper is one keeper of a cluster. It can be stopped and restarted.
type testKeeper struct {
	club   *cluster
	key    ed25519.PrivateKey
	id     record.NodeID
	fs     vfs.FS
	dir    string
	skew   atomic.Int64                            // clock offset in nanoseconds
	tamper func(to record.NodeID, b []byte) []byte // rewrites outgoing bytes if set; guarded by cluster.mu

	ledger *ledger.Ledger
	member *quorum.Member
	stop   func() error // nil while the keeper is down; guarded by cluster.mu
}

func newCluster(t testing.TB, n int) *cluster {
	c := &cluster{t: t, mint: newKey(100), partitioned: map[*testKeeper]bool{}}
	m := record.Mesh{Name: "test", Quorum: uint8(n/2 + 1), Mint: public(c.mint), Params: record.DefaultParams()}
	m.Params.DailyMint, m.Level = 1e9*record.Credit, record.LatestLevel
	for i := range n {
		key := newKey(byte(i + 1))
		m.Keepers = append(m.Keepers, record.Member{Key: public(key)})
		c.all = append(c.all, &testKeeper{club: c, key: key, id: public(key).ID(), fs: vfs.NewMem(), dir: "keeper"})
	}
	c.mesh = must(record.Sign(c.all[0].key, m))
	t.Cleanup(func() {
		for _, s := range c.all {
			s.shutdown()
		}
	})
	return c
}

func (c *cluster) start() *cluster {
	c.t.Helper()
	for _, s := range c.all {
		s.start()
	}
	return c
}

// The tests use a longer heartbeat timeout than the default, so that a busy machine does not trigger spurious
// elections.
const heartbeat = 500 * time.Millisecond

func (s *testKeeper) now() time.Time { return time.Now().Add(time.Duration(s.skew.Load())) }

func (s *testKeeper) start() {
	s.club.t.Helper()
	if err := s.tryStart(); err != nil {
		s.club.t.Fatal(err)
	}
}

var quiet = slog.New(slog.DiscardHandler)

func logTo() *slog.Logger {
	if os.Getenv("IDLEMESH_TEST_LOG") != "" {
		return slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelDebug - 4}))
	}
	return quiet
}

func (s *testKeeper) tryStart() error {
	log := cmp.Or(s.club.log, logTo()).With("keeper", s.id.Short()[:4])
	l, err := ledger.Open(s.dir+"/ledger", s.club.mesh, s.key,
		ledger.Config{FS: s.fs, Now: s.now, Log: log, MinFree: 1})
	if err != nil {
		return err
	}
	m, err := quorum.Open(s.dir+"/quorum", quorum.Config{Ledger: l, Key: s.key, Mesh: s.club.mesh, Open: s.open,
		FS: s.fs, Heartbeat: cmp.Or(s.club.timeout, heartbeat), Trailing: 16, MinFree: 1, Now: s.now, Log: log})
	if err != nil {
		return errors.Join(err, l.Close())
	}
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	s.club.mu.Lock()
	defer s.club.mu.Unlock()
	s.ledger, s.member = l, m // Clients read these fields concurrently, hence the lock.
	go func() { done <- m.Run(ctx) }()
	s.stop = func() error {
		cancel()
		return errors.Join(<-done, m.Close(), l.Close())
	}
	return nil
}

// current returns the keeper's latest Member. A restart may replace it at any time.
func (s *testKeeper) current() *quorum.Member {
	s.club.mu.Lock()
	defer s.club.mu.Unlock()
	return s.member
}

// shutdown stops the keeper if it is running, and fails the test if the keeper has failed.
func (s *testKeeper) shutdown() {
	s.club.t.Helper()
	if err := s.tryShutdown(); err != nil {
		s.club.t.Errorf("stop keeper: %v", err)
	}
}

func (s *testKeeper) tryShutdown() error {
	s.club.mu.Lock()
	stop := s.stop
	s.stop = nil
	s.club.mu.Unlock()
	if stop == nil {
		return nil
	}
	return stop()
}

func (c *cluster) reach(from, to record.NodeID) (*testKeeper, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	var dest *testKeeper
	for _, s := range c.all {
		if s.id == from && c.partitioned[s] || s.id == to && c.partitioned[s] {
			return nil, false
		}
		if s.id == to && s.stop != nil {
			dest = s
		}
	}
	return dest, dest != nil
}

// open opens an in-memory stream to another keeper.
func (s *testKeeper) open(ctx context.Context, to record.NodeID) (io.ReadWriteCloser, error) {
	time.Sleep(s.club.rtt)
	dest, ok := s.club.reach(s.id, to)
	if !ok {
		return nil, errors.New("no path to peer")
	}
	here, there := net.Pipe()
	go dest.current().Serve(context.WithoutCancel(ctx), s.id, there)
	return &link{here, s, to}, nil
}

// A link is a connection that fails once either end is partitioned.
type link struct {
	net.Conn
	from *testKeeper
	to   record.NodeID
}

func (l *link) Write(p []byte) (int, error) {
	if _, ok := l.from.club.reach(l.from.id, l.to); !ok {
		return 0, errors.New("cut off")
	}
	l.from.club.mu.Lock()
	tamper := l.from.tamper
	l.from.club.mu.Unlock()
	if tamper != nil {
		p = tamper(l.to, p)
	}
	return l.Conn.Write(p)
}

func (l *link) Read(p []byte) (int, error) {
	n, err := l.Conn.Read(p)
	time.Sleep(l.from.club.rtt)
	if _, ok := l.from.club.reach(l.from.id, l.to); !ok {
		return 0, errors.New("cut off")
	}
	return n, err
}

// An author creates deposit entries with consecutive sequence numbers.
type author struct {
	c   *cluster
	key ed25519.PrivateKey
	seq uint64
	to  byte
}

func (c *cluster) author() *author { return &author{c: c, key: c.mint, to: 1} }

func (a *author) next(n int) []record.Raw {
	var raws []record.Raw
	for range n {
		idem := record.Ref(sha256.Sum256(binary.BigEndian.AppendUint64([]byte{a.to}, a.seq)))
		raws = append(raws, must(record.Sign(a.key, record.Entry{V: 1, Kind: record.TypeDeposit, Seq: a.seq, Idem: idem,
			Deposit: &record.Deposit{To: record.NodeID{a.to}, Amount: 1, External: fmt.Sprint(a.seq)}})).Raw())
		a.seq++
	}
	return raws
}

// append sends a batch to the current leader and retries until its outcome is known.
func (c *cluster) append(raws []record.Raw) []ledger.Outcome {
	c.t.Helper()
	for end := time.Now().Add(30 * time.Second); time.Now().Before(end); time.Sleep(10 * time.Millisecond) {
		s := c.leader()
		if s == nil {
			continue
		}
		outs, err := s.current().Order(context.Background(), raws)
		if err == nil {
			return outs
		}
		if !errors.Is(err, quorum.ErrNoLeader) && !errors.As(err, new(*quorum.NotLeaderError)) {
			c.t.Fatalf("order: %v", err)
		}
	}
	c.t.Fatal("no keeper ordered the batch within 30 s")
	return nil
}

// leader returns a reachable keeper that believes it is the leader, or nil.
func (c *cluster) leader() *testKeeper {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, s := range c.all {
		if s.stop != nil && !c.partitioned[s] {
			if id, ok := s.member.Leader(); ok && id == s.id {
				return s
			}
		}
	}
	return nil
}

// waitFor polls f until it returns true, and fails the test after 30 s.
func (c *cluster) waitFor(what string, f func() bool) {
	c.t.Helper()
	for end := time.Now().Add(30 * time.Second); time.Now().Before(end); time.Sleep(10 * time.Millisecond) {
		if f() {
			return
		}
	}
	c.t.Fatalf("timed out waiting for: %s", what)
}

// checkConverged waits until all running keepers have size entries, and checks that their logs are identical.
func (c *cluster) checkConverged(size uint64) {
	c.t.Helper()
	var root record.Ref
	for _, s := range c.all {
		if s.stop == nil {
			continue
		}
		var h tree.Head
		c.waitFor(fmt.Sprintf("%d entries", size), func() (ok bool) {
			var err error
			h, err = s.ledger.HeadAt(size)
			return err == nil
		})
		if root == (record.Ref{}) {
			root = h.Root
		}
		if h.Root != root {
			c.t.Errorf("keeper %s has a different root at size %d", s.id.Short(), size)
		}
	}
}

func mustAccept(t testing.TB, outs []ledger.Outcome) uint64 {
	t.Helper()
	for i, o := range outs {
		if o.Err != nil {
			t.Fatalf("entry %d: %v", i, o.Err)
		}
	}
	return outs[len(outs)-1].Index
}

// TestThreeKeepersCommitAndProve checks that three keepers form a cluster, commit entries, and produce inclusion
// proofs whose tree head is signed by a quorum.
func TestThreeKeepersCommitAndProve(t *testing.T) { synctest.Test(t, testThreeKeepersCommitAndProve) }

func testThreeKeepersCommitAndProve(t *testing.T) {
	c := newCluster(t, 3).start()
	a := c.author()
	if at := mustAccept(t, c.append(a.next(1))); at != 0 {
		t.Errorf("the first entry has index %d, want 0", at)
	}
	mustAccept(t, c.append(a.next(100)))
	c.checkConverged(101)
	for _, s := range c.all {
		p, err := s.member.Prove(t.Context(), 50)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := tree.Check(p, c.mesh); err != nil {
			t.Errorf("keeper %s: %v", s.id.Short(), err)
		}
	}
}

// runVirtual runs f as a subtest in virtual time.
func runVirtual(t *testing.T, name string, f func(*testing.T)) {
	t.Run(name, func(t *testing.T) { synctest.Test(t, f) })
}

// TestLeaderFailover checks that acknowledged entries survive when the leader stops or is partitioned, and that a
// resent batch is not applied twice.
func TestLeaderFailover(t *testing.T) {
	for name, fall := range map[string]func(*cluster, *testKeeper){
		"stopped": func(_ *cluster, s *testKeeper) { s.shutdown() },
		"cut off": func(c *cluster, s *testKeeper) {
			c.mu.Lock()
			defer c.mu.Unlock()
			c.partitioned[s] = true
		},
	} {
		runVirtual(t, name, func(t *testing.T) {
			c := newCluster(t, 3).start()
			a := c.author()
			first := a.next(10)
			mustAccept(t, c.append(first))
			old := c.leader()
			fall(c, old)
			mustAccept(t, c.append(a.next(10)))
			if next := c.leader(); next == old {
				t.Error("the old leader is still the leader")
			}
			for i, o := range c.append(first) {
				if !o.Known || o.Index != uint64(i) {
					t.Errorf("entry %d again: %+v", i, o)
				}
			}
			c.mu.Lock()
			delete(c.partitioned, old)
			c.mu.Unlock()
			if old.stop == nil {
				old.start()
			}
			mustAccept(t, c.append(a.next(10)))
			c.checkConverged(30)
			for _, s := range c.all {
				if rep, err := s.ledger.Verify(t.Context(), nil); err != nil || rep.Entries != 30 {
					t.Errorf("Verify = %+v, %v", rep, err)
				}
			}
		})
	}
}

// TestFollowerRedirectsToLeader checks that Order on a follower fails with the leader's ID.
func TestFollowerRedirectsToLeader(t *testing.T) { synctest.Test(t, testFollowerRedirectsToLeader) }

func testFollowerRedirectsToLeader(t *testing.T) {
	c := newCluster(t, 3).start()
	a := c.author()
	mustAccept(t, c.append(a.next(1)))
	lead := c.leader()
	for _, s := range c.all {
		if s == lead {
			continue
		}
		c.waitFor("a leader", func() bool { _, ok := s.member.Leader(); return ok })
		_, err := s.member.Order(t.Context(), a.next(1))
		var notLeader *quorum.NotLeaderError
		if !errors.As(err, &notLeader) || notLeader.Leader != lead.id {
			t.Errorf("Order on a follower = %v, want a NotLeaderError that names the leader", err)
		}
	}
}

// TestAllRestart checks that the log continues where it left off after all keepers restart.
func TestAllRestart(t *testing.T) { synctest.Test(t, testAllRestart) }

func testAllRestart(t *testing.T) {
	c := newCluster(t, 3).start()
	a := c.author()
	for range 3 {
		mustAccept(t, c.append(a.next(20)))
		for _, s := range c.all {
			s.shutdown()
		}
		c.start()
	}
	mustAccept(t, c.append(a.next(1)))
	c.checkConverged(61)
}

// TestBadEntry checks that an entry with a bad signature gets its own error and does not fail its batch.
func TestBadEntry(t *testing.T) { synctest.Test(t, testBadEntry) }

func testBadEntry(t *testing.T) {
	c := newCluster(t, 3).start()
	a := c.author()
	raws := a.next(3)
	raws[1] = append(record.Raw(nil), raws[1]...)
	raws[1][len(raws[1])-1] ^= 1
	outs := c.append(raws)
	if outs[0].Err != nil || !errors.Is(outs[1].Err, record.ErrSignature) ||
		!errors.Is(outs[2].Err, ledger.ErrSequence) {
		t.Errorf("outcomes %+v", outs)
	}
	outs = c.append([]record.Raw{raws[1]})
	if !errors.Is(outs[0].Err, record.ErrSignature) {
		t.Errorf("batch with only the bad entry: %+v", outs)
	}
	c.checkConverged(1)
}
