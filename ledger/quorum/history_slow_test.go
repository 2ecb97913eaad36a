//go:build slow

package quorum_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/anishathalye/porcupine"
	"github.com/cockroachdb/pebble/v2/vfs"

	"idlemesh/ledger/record"
)

// model is the sequential specification for the linearizability check. Its state is the log size. An append returns
// the index of the new entry, and a read returns the current size. The model assumes that only the test's clients
// write entries.
var model = porcupine.Model{
	Init: func() any { return uint64(8) }, // The log starts with the 8 deposits that fund the clients.
	Step: func(state, in, out any) (bool, any) {
		size := state.(uint64)
		if in.(string) == "read" {
			return out.(uint64) == size, size
		}
		return out.(uint64) == size, size + 1
	},
}

// fund returns deposit entries for n clients.
func (c *cluster) fund(n int) (raws []record.Raw) {
	for i := range n {
		raws = append(raws,
			must(record.Sign(c.mint,
				record.Entry{V: 1, Kind: record.TypeDeposit, Seq: uint64(i), Idem: record.Ref{byte(i + 1)},
					Deposit: &record.Deposit{
						To: public(newKey(byte(200 + i))).ID(), Amount: 1e6, External: fmt.Sprint(i),
					}})).Raw())
	}
	return raws
}

// A historyRecorder records the clients' operations and their timing.
type historyRecorder struct {
	mu              sync.Mutex
	ops             []porcupine.Operation
	at              map[uint64]record.Raw // acknowledged entries by index
	leaderLostAt    time.Time             // time of the last leader crash; reset to zero by the next successful append
	longestFailover time.Duration         // longest time from a leader crash to the next acknowledged append
	failovers       int
}

func (w *historyRecorder) recordOp(client int, op string, from time.Time, out uint64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	now := time.Now()
	w.ops = append(w.ops, porcupine.Operation{
		ClientId: client, Input: op, Call: from.UnixNano(), Output: out, Return: now.UnixNano(),
	})
	if op == "append" && !w.leaderLostAt.IsZero() && from.After(w.leaderLostAt) {
		w.longestFailover = max(w.longestFailover, now.Sub(w.leaderLostAt))
		w.leaderLostAt = time.Time{}
		w.failovers++
	}
}

// client alternates appends and reads until ctx is cancelled. It retries each append until the outcome is known.
func (w *historyRecorder) client(ctx context.Context, c *cluster, n int) {
	key := newKey(byte(200 + n))
	for seq := uint64(0); ctx.Err() == nil; seq++ {
		raw := must(record.Sign(key, record.Entry{V: 1, Kind: record.TypeTransfer, Seq: seq,
			Idem:     record.Ref{byte(n), byte(seq), byte(seq >> 8), byte(seq >> 16), 1},
			Transfer: &record.Transfer{To: record.NodeID{1}, Amount: 1}})).Raw()
		from := time.Now()
		outs := c.append([]record.Raw{raw})
		if outs[0].Err != nil {
			c.t.Errorf("client %d: entry %d: %v", n, seq, outs[0].Err)
			return
		}
		w.recordOp(n, "append", from, outs[0].Index)
		w.mu.Lock()
		if old := w.at[outs[0].Index]; old != nil {
			c.t.Errorf("two entries were acknowledged at %d", outs[0].Index)
		}
		w.at[outs[0].Index] = raw
		w.mu.Unlock()
		w.read(ctx, c, n)
		pause(ctx, time.Duration(rand.IntN(250))*time.Millisecond)
	}
}

// read performs a linearizable read on a random keeper, if that keeper is up.
func (w *historyRecorder) read(ctx context.Context, c *cluster, n int) {
	c.mu.Lock()
	s := c.all[rand.IntN(len(c.all))]
	up, m, l := s.stop != nil && !c.partitioned[s], s.member, s.ledger
	c.mu.Unlock()
	if !up {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	from := time.Now()
	if m.Fresh(ctx) == nil {
		w.recordOp(n, "read", from, l.Head().Size)
	}
}

func pause(ctx context.Context, d time.Duration) {
	select {
	case <-time.After(d):
	case <-ctx.Done():
	}
}

// crash simulates a power failure: the keeper leaves the network at once and loses a random part of its unsynced
// data. It restarts a second later.
func (s *testKeeper) crash(rng *rand.Rand) {
	c := s.club
	c.mu.Lock()
	c.partitioned[s] = true
	left := s.fs.(*vfs.MemFS).CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: rng.IntN(101), RNG: rng})
	c.mu.Unlock()
	s.shutdown()
	time.Sleep(time.Second)
	s.fs = left
	s.start()
	c.mu.Lock()
	delete(c.partitioned, s)
	c.mu.Unlock()
}

// TestLeaderCrashes crashes the leader every five seconds while clients append and read. No acknowledged entry may be
// lost or applied twice, and the history must be linearizable. It runs for 30 s of virtual time; IDLEMESH_MINUTES=5
// runs it for five real minutes.
//
// Slow: This campaign appends through many elections, and then checks the whole history.
func TestLeaderCrashes(t *testing.T) {
	if s := os.Getenv("IDLEMESH_MINUTES"); s != "" {
		testLeaderCrashes(t, must(time.ParseDuration(s+"m")))
		return
	}
	during := 30 * time.Second
	if testing.Short() {
		during = 18 * time.Second
	}
	synctest.Test(t, func(t *testing.T) { testLeaderCrashes(t, during) })
}

func testLeaderCrashes(t *testing.T, during time.Duration) {
	c := newCluster(t, 3)
	for _, s := range c.all {
		s.fs = vfs.NewCrashableMem()
	}
	c.start()
	w := &historyRecorder{at: map[uint64]record.Raw{}}
	for i, raw := range c.fund(8) {
		if at := mustAccept(t, c.append([]record.Raw{raw})); at != uint64(i) {
			t.Fatalf("deposit %d has index %d", i, at)
		}
		w.at[uint64(i)] = raw
	}
	ctx, cancel := context.WithTimeout(t.Context(), during)
	defer cancel()
	var clients sync.WaitGroup
	for n := range 8 {
		clients.Go(func() { w.client(ctx, c, n) })
	}
	rng := rand.New(rand.NewPCG(7, 8))
	crashes := 0
	for pause(ctx, 5*time.Second); ctx.Err() == nil; pause(ctx, 4*time.Second) {
		c.waitFor("a leader", func() bool { return c.leader() != nil })
		s := c.leader()
		w.mu.Lock()
		w.leaderLostAt = time.Now()
		w.mu.Unlock()
		s.crash(rng)
		crashes++
	}
	clients.Wait()
	size := uint64(len(w.at))
	c.checkConverged(size)
	for _, s := range c.all {
		w.check(t, s, size)
	}
	if res := porcupine.CheckOperationsTimeout(model, w.ops, time.Minute); res != porcupine.Ok {
		t.Errorf("the history of %d operations is not linearizable: %v", len(w.ops), res)
	}
	if crashes < 2 || w.failovers == 0 {
		t.Errorf("%d crashes and %d recoveries, want at least 2 and 1", crashes, w.failovers)
	}
	t.Logf("%d leader crashes, %d operations, %d entries; longest failover %v",
		crashes, len(w.ops), size, w.longestFailover)
}

// check compares a keeper's log with what was acknowledged.
func (w *historyRecorder) check(t *testing.T, s *testKeeper, size uint64) {
	t.Helper()
	if got := s.ledger.Head().Size; got != size {
		t.Errorf("keeper %s has %d entries, %d were acknowledged", s.id.Short(), got, size)
	}
	for i := range size {
		row, err := s.ledger.Entry(i)
		if err != nil || string(row.Entry) != string(w.at[i]) {
			t.Errorf("keeper %s has the wrong entry at index %d, %v", s.id.Short(), i, err)
			return
		}
	}
	if _, err := s.ledger.Verify(context.Background(), nil); err != nil {
		t.Errorf("keeper %s: %v", s.id.Short(), err)
	}
}
