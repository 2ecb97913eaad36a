package quorum_test

import (
	"bytes"
	"errors"
	"io"
	"net"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/ledger"
	"idlemesh/ledger/quorum"
	"idlemesh/ledger/record"
	"idlemesh/ledger/tree"
)

func (s *testKeeper) setTamper(tamper func(to record.NodeID, b []byte) []byte) {
	s.club.mu.Lock()
	defer s.club.mu.Unlock()
	s.tamper = tamper
}

// swap returns a tamper function that replaces one byte sequence with another in outgoing traffic.
func swap(a, b []byte) func(record.NodeID, []byte) []byte {
	return func(_ record.NodeID, p []byte) []byte { return bytes.ReplaceAll(p, a, b) }
}

// TestForgedEntry checks that followers reject an entry that the leader has altered, and that the leader then steps
// down.
func TestForgedEntry(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3).start()
		a := c.author()
		mustAccept(t, c.append(a.next(5)))
		liar := c.leader()
		raws := a.next(1)
		forged := bytes.Clone(raws[0])
		forged[len(forged)-1] ^= 1
		liar.setTamper(swap(raws[0], forged))
		if _, err := liar.member.Order(t.Context(), raws); !errors.Is(err, quorum.ErrNoLeader) {
			t.Errorf("Order on the dishonest leader = %v, want ErrNoLeader", err)
		}
		if at := mustAccept(t, c.append(raws)); at != 5 {
			t.Errorf("the entry has index %d, want 5", at)
		}
		if c.leader() == liar {
			t.Error("the dishonest keeper is still the leader")
		}
		liar.setTamper(nil)
		mustAccept(t, c.append(a.next(1)))
		c.checkConverged(7)
		for _, s := range c.all {
			if _, err := s.ledger.Verify(t.Context(), nil); err != nil {
				t.Error(err)
			}
		}
	})
}

// TestFork makes the leader send one follower a different entry than the rest of the cluster. Only the majority's log
// may get a quorum of signatures. The deceived follower must save the conflicting tree heads, and must not be able to
// produce proofs.
func TestFork(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3).start()
		a := c.author()
		mustAccept(t, c.append(a.next(5)))
		// Both entries have the same length, so swapping them keeps the framing intact.
		one, other := a.next(1), (&author{c: c, key: c.mint, seq: 5, to: 2}).next(1)
		liar := c.leader()
		var victim *testKeeper
		for _, s := range c.all {
			if s != liar {
				victim = s
			}
		}
		tell := swap(one[0], other[0])
		liar.setTamper(func(to record.NodeID, p []byte) []byte {
			if to == victim.id {
				return tell(to, p)
			}
			return p
		})
		mustAccept(t, c.append(one))
		c.waitFor("six entries", func() bool { return victim.ledger.Head().Size == 6 })
		if victim.ledger.Head().Root == liar.ledger.Head().Root {
			t.Fatal("the logs did not fork")
		}
		p, err := liar.member.Prove(t.Context(), 5)
		if err == nil {
			_, err = tree.Check(p, c.mesh)
		}
		if err != nil {
			t.Errorf("proof from the majority's log: %v", err)
		}
		if _, err := victim.member.Prove(t.Context(), 5); !errors.Is(err, quorum.ErrNoLeader) {
			t.Errorf("proof from the forked log: got %v, want ErrNoLeader", err)
		}
		names, err := victim.fs.List(victim.dir + "/quorum")
		if err != nil || !strings.Contains(strings.Join(names, " "), "conflict.6") {
			t.Errorf("no evidence in %v, %v", names, err)
		}
	})
}

// TestWrongClock checks that a leader whose clock is a minute ahead or behind cannot commit, and catches up once its
// clock is corrected.
func TestWrongClock(t *testing.T) {
	for name, off := range map[string]time.Duration{"ahead": time.Minute, "behind": -time.Minute} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newCluster(t, 3).start()
				a := c.author()
				mustAccept(t, c.append(a.next(5)))
				wrong := c.leader()
				wrong.skew.Store(int64(off))
				raws := a.next(1)
				if _, err := wrong.member.Order(t.Context(), raws); !errors.Is(err, quorum.ErrNoLeader) {
					t.Errorf("Order = %v, want ErrNoLeader", err)
				}
				o := c.append(raws)
				mustAccept(t, o)
				if d := time.Since(o[0].Time.Time()).Abs(); d > 30*time.Second {
					t.Errorf("ledger time is %v off", d)
				}
				if c.leader() == wrong {
					t.Error("the keeper with the wrong clock still leads")
				}
				wrong.skew.Store(0)
				c.checkConverged(6)
			})
		})
	}
}

// TestLedgerTimeInTheFuture checks that the keepers still commit after all their clocks were a day ahead. Otherwise
// they could not append the entry that corrects ledger time. A keeper that was down meanwhile must catch up.
func TestLedgerTimeInTheFuture(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3).start()
		a := c.author()
		var times []record.Millis
		mustAccept(t, c.append(a.next(1)))
		c.checkConverged(1)
		absent := c.all[0]
		absent.shutdown()
		for _, skew := range []time.Duration{24 * time.Hour, 0} {
			for _, s := range c.all {
				s.skew.Store(int64(skew))
			}
			o := c.append(a.next(1))
			mustAccept(t, o)
			times = append(times, o[0].Time)
		}
		absent.start()
		c.checkConverged(3)
		if times[1] != times[0] {
			t.Errorf("ledger time went from %d to %d, want it to stand still", times[0], times[1])
		}
	})
}

// TestOldUncommittedBatchIsAccepted checks that a batch left uncommitted during a long outage is still committed
// afterwards, although its timestamp is old.
func TestOldUncommittedBatchIsAccepted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3).start()
		a := c.author()
		mustAccept(t, c.append(a.next(5)))
		lead := c.leader()
		for _, s := range c.all {
			if s != lead {
				s.shutdown()
			}
		}
		raws := a.next(1)
		if _, err := lead.member.Order(t.Context(), raws); !errors.Is(err, ledger.ErrUnordered) {
			t.Errorf("Order without a quorum = %v, want ErrUnordered", err)
		}
		time.Sleep(10 * time.Minute)
		for _, s := range c.all {
			if s != lead {
				s.start()
			}
		}
		mustAccept(t, c.append(raws))
		c.checkConverged(6)
	})
}

// TestServeIgnoresInvalidStreams checks that Serve does not answer invalid streams. These include streams from peers
// that are not keepers, streams addressed to an earlier raft identity of this keeper, and oversized or unknown
// requests.
func TestServeIgnoresInvalidStreams(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3).start()
		mustAccept(t, c.append(c.author().next(1)))
		ask := []byte{'a', 0, 0, 0, 1, 0xa0} // a state request with an empty body
		for name, tc := range map[string]struct {
			from record.NodeID
			says []byte
			got  bool
		}{
			"a keeper":            {c.all[1].id, ask, true},
			"not a keeper":        {record.NodeID{9}, ask, false},
			"another incarnation": {c.all[1].id, []byte("r\x00\x00\x00\x05\xa1\x01\x62xy"), false},
			"a message of 2 GiB":  {c.all[1].id, []byte{'a', 0x80, 0, 0, 0}, false},
			"unknown stream kind": {c.all[1].id, []byte{'z', 0, 0, 0, 1, 0xa0}, false},
			"idle stream":         {c.all[1].id, nil, false},
		} {
			here, there := net.Pipe()
			go c.all[0].member.Serve(t.Context(), tc.from, there)
			go here.Write(tc.says)
			b, err := io.ReadAll(here)
			if got := len(b) > 0; got != tc.got {
				t.Errorf("%s: answered %q, %v", name, b, err)
			}
			here.Close()
		}
	})
}
