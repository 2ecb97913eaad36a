package quorum_test

import (
	"bytes"
	"errors"
	"io"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/hashicorp/raft"

	"idlemesh/ledger/quorum"
)

// TestLostDisk checks that a keeper that restarts with an empty disk receives a copy of the ledger and becomes a
// voter again.
func TestLostDisk(t *testing.T) { synctest.Test(t, testLostDisk) }

func testLostDisk(t *testing.T) {
	c := newCluster(t, 3).start()
	a := c.author()
	for range 60 {
		mustAccept(t, c.append(a.next(5)))
	}
	lost := c.all[2]
	lost.shutdown()
	mustAccept(t, c.append(a.next(5)))
	for _, s := range c.all[:2] {
		if err := s.member.Compact(); err != nil {
			t.Fatal(err)
		}
	}
	lost.fs = vfs.NewMem()
	lost.start()
	c.checkConverged(305)
	for _, s := range c.all { // A keeper grants its vote only to one that it knows as a voter.
		c.waitFor("the restarted keeper to become a voter", func() bool { return s.member.Members(t.Context())[2].Votes })
	}
	if lost.member.Index() == 0 {
		t.Error("the keeper caught up from the raft log, want a snapshot")
	}
	c.all[0].shutdown() // Stop another keeper, so that the cluster can commit only if the recovered keeper votes.
	mustAccept(t, c.append(a.next(5)))
	c.checkConverged(310)
	if rep, err := lost.ledger.Verify(t.Context(), nil); err != nil || rep.Entries != 310 {
		t.Errorf("Verify = %+v, %v", rep, err)
	}
}

func TestKeeperWithAnEmptyDiskIsNoVoter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3).start()
		mustAccept(t, c.append(c.author().next(1)))
		c.checkConverged(1)
		c.all[1].shutdown() // Without a majority, nobody can replace the lost keeper's entry.
		c.all[2].shutdown()
		c.all[2].fs = vfs.NewMem()
		c.all[2].start()
		status := func() quorum.Status { return c.all[0].member.Members(t.Context())[2] }
		c.waitFor("the restarted keeper to answer", func() bool { return status().Up })
		if status().Votes {
			t.Error("the keeper counts as a voter, although raft knows it only under its old name")
		}
	})
}

// lagging returns a cluster whose follower is stopped and needs a snapshot to catch up. The ledger has 70 entries,
// the snapshot covers the first 60, and the follower has only the first.
func lagging(t *testing.T) (c *cluster, a *author, leader, follower *testKeeper) {
	t.Helper()
	c = newCluster(t, 3)
	for _, s := range c.all {
		s.fs = vfs.NewCrashableMem()
	}
	a = c.start().author()
	mustAccept(t, c.append(a.next(1)))
	c.checkConverged(1)
	leader = c.leader()
	follower = c.other(leader)
	follower.shutdown()
	for range 59 {
		mustAccept(t, c.append(a.next(1)))
	}
	c.checkConverged(60)
	for _, s := range []*testKeeper{leader, c.other(leader, follower)} {
		if err := s.member.Compact(); err != nil {
			t.Fatal(err)
		}
	}
	for range 10 {
		mustAccept(t, c.append(a.next(1)))
	}
	c.checkConverged(70)
	return c, a, leader, follower
}

// other returns the first keeper that is not among the given ones.
func (c *cluster) other(not ...*testKeeper) *testKeeper {
	return c.all[slices.IndexFunc(c.all, func(s *testKeeper) bool { return !slices.Contains(not, s) })]
}

func (c *cluster) partition(s *testKeeper, on bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.partitioned[s] = on
}

// openSnapshot opens the keeper's latest snapshot, as raft does for each follower that needs one.
func (s *testKeeper) openSnapshot() (*raft.SnapshotMeta, io.ReadCloser) {
	s.club.t.Helper()
	store := s.member.Snapshots()
	meta, r, err := store.Open(must(store.List())[0].ID)
	if err != nil {
		s.club.t.Fatal(err)
	}
	return meta, r
}

// install writes a snapshot to the keeper's store, as raft does when it receives one.
func (s *testKeeper) install(m *raft.SnapshotMeta, r io.ReadCloser) {
	s.club.t.Helper()
	sink := must(s.member.Snapshots().Create(m.Version, m.Index, m.Term, m.Configuration, m.ConfigurationIndex, nil))
	_, err := io.Copy(sink, r)
	if err := errors.Join(err, sink.Close(), r.Close()); err != nil {
		s.club.t.Fatalf("install snapshot: %v", err)
	}
}

// transferDirs returns the keeper's directories that hold copies of the ledger in transit.
func (s *testKeeper) transferDirs() []string {
	return slices.DeleteFunc(must(s.fs.List(s.dir+"/quorum")), func(name string) bool {
		return !strings.HasPrefix(name, "outgoing") && name != "incoming"
	})
}

// Raft opens and closes a snapshot for a dead follower again and again, also while it sends one to a live follower.
func TestTransferSurvivesOtherTransfers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, _, leader, follower := lagging(t)
		sender := c.other(leader, follower) // Raft itself sends nothing from this keeper.
		c.partition(follower, true)
		follower.start()
		meta, r := sender.openSnapshot()
		var retries sync.WaitGroup
		for range 3 {
			retries.Go(func() {
				_, dead, err := sender.member.Snapshots().Open(meta.ID)
				if err == nil {
					err = dead.Close()
				}
				if err != nil {
					t.Error(err)
				}
			})
		}
		retries.Wait()
		follower.install(meta, r)
		c.checkConverged(70)
		if left := append(sender.transferDirs(), follower.transferDirs()...); len(left) > 0 {
			t.Errorf("finished transfers left %q behind", left)
		}
	})
}

func TestRestartRemovesUnfinishedTransfers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, _, leader, _ := lagging(t)
		leader.openSnapshot()
		leader.openSnapshot()
		leader.shutdown()
		leader.start()
		if left := leader.transferDirs(); len(left) > 0 {
			t.Errorf("the restart left %q behind", left)
		}
	})
}

// A restarted leader has no quorum-signed tree head, and cannot get one for its whole log while one keeper is dead and
// the other lags. The lagging keeper must still be able to verify a snapshot.
func TestCatchUpFromRestartedLeaderWhileThirdKeeperIsDead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, a, leader, follower := lagging(t)
		c.other(leader, follower).shutdown()
		leader.shutdown()
		leader.start()
		follower.start()
		c.checkConverged(70)
		mustAccept(t, c.append(a.next(1)))
	})
}

func TestRejectedSnapshotLeavesNoFiles(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, _, leader, follower := lagging(t)
		c.partition(follower, true)
		follower.start()
		m, r := leader.openSnapshot()
		data := must(io.ReadAll(r))
		if err := r.Close(); err != nil {
			t.Fatal(err)
		}
		for name, bad := range map[string][]byte{
			"truncated":    data[:len(data)-1],
			"foreign head": bytes.Replace(data, []byte("idlemesh/"), []byte("idlemess/"), 1),
		} {
			store := follower.member.Snapshots()
			sink := must(store.Create(m.Version, m.Index, m.Term, m.Configuration, m.ConfigurationIndex, nil))
			must(sink.Write(bad))
			if err := sink.Close(); err == nil || follower.member.Index() != 0 {
				t.Errorf("%s: the snapshot was accepted", name)
			}
			if left := follower.transferDirs(); len(left) > 0 {
				t.Errorf("%s: the transfer left %q behind", name, left)
			}
		}
	})
}

// Raft takes local snapshots in the background, so one that began before a newer snapshot arrived can finish after it.
func TestLateLocalSnapshotKeepsReceivedSnapshot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, _, leader, follower := lagging(t)
		c.partition(follower, true)
		follower.start()
		m, r := leader.openSnapshot()
		local := must(follower.member.Snapshots().Create(m.Version, 3, m.Term, m.Configuration, 1, nil))
		follower.install(m, r)
		if err := local.Close(); err != nil {
			t.Fatal(err)
		}
		if got := follower.member.Index(); got != m.Index {
			t.Errorf("the latest snapshot has index %d, want %d", got, m.Index)
		}
	})
}
