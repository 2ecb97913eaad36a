package quorum_test

import (
	"errors"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"idlemesh/ledger"
	"idlemesh/ledger/quorum"
	"idlemesh/ledger/tree"
)

func (s *testKeeper) loseDisk() {
	s.shutdown()
	s.fs = vfs.NewMem()
}

// retire leaves a keeper with only its ledger, as a restore does.
func (s *testKeeper) retire() {
	s.shutdown()
	if err := quorum.Retire(s.fs, s.dir+"/quorum", time.Now()); err != nil {
		s.club.t.Fatal(err)
	}
}

func (s *testKeeper) recover() {
	s.club.t.Helper()
	s.shutdown()
	time.Sleep(time.Millisecond) // The name of the retired directory has the time.
	l := must(ledger.Open(s.dir+"/ledger", s.club.mesh, s.key, ledger.Config{FS: s.fs, Log: quiet, MinFree: 1}))
	err := quorum.Recover(s.dir+"/quorum",
		quorum.Config{Ledger: l, Key: s.key, Mesh: s.club.mesh, FS: s.fs, MinFree: 1, Log: quiet})
	if err = errors.Join(err, l.Close()); err != nil {
		s.club.t.Fatal(err)
	}
}

// filled returns a cluster with 40 entries, and a proof of the last one.
func filled(t *testing.T, keepers int) (*cluster, *author, tree.Proof) {
	c := newCluster(t, keepers).start()
	a := c.author()
	for range 40 {
		mustAccept(t, c.append(a.next(1)))
	}
	c.checkConverged(40)
	return c, a, must(c.leader().member.Prove(t.Context(), 39))
}

// checkContinues checks that the running keepers take an entry, and that their ledgers extend the one of the proof.
func (c *cluster) checkContinues(a *author, earlier tree.Proof) {
	c.t.Helper()
	if at := mustAccept(c.t, c.append(a.next(1))); at != a.seq-1 {
		c.t.Errorf("the new entry has index %d, want %d", at, a.seq-1)
	}
	c.checkConverged(a.seq)
	if head := must(c.leader().member.HeadAt(c.t.Context(), earlier.Head.Size)); head.Root != earlier.Head.Root {
		c.t.Error("the ledger does not extend the earlier tree head")
	}
}

func (c *cluster) checkNoLeader(why string) {
	c.t.Helper()
	time.Sleep(20 * time.Second)
	if c.leader() != nil {
		c.t.Fatal("a cluster has formed " + why)
	}
}

func TestKeepersFormAClusterFromTheLongestLedger(t *testing.T) {
	for _, keepers := range []int{2, 3, 5} {
		t.Run(fmt.Sprint(keepers), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c, a, proof := filled(t, keepers)
				last := c.all[keepers-1]
				if keepers > 2 { // The first keeper has an older ledger.
					c.all[0].shutdown()
					mustAccept(t, c.append(a.next(3)))
					c.checkConverged(43)
				}
				for _, s := range c.all {
					s.retire()
					if s != last && s != c.all[0] {
						s.loseDisk()
					}
				}
				for _, s := range c.all[:keepers-1] {
					s.start()
				}
				c.checkNoLeader("without the keeper that has the newest entries")
				last.start()
				c.checkContinues(a, proof)
			})
		})
	}
}

func TestRecoverNeedsAQuorumAndLetsTheOthersReturn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, a, proof := filled(t, 3)
		survivor, second, third := c.all[1], c.all[0], c.all[2]
		second.loseDisk()
		third.loseDisk()
		survivor.recover()
		survivor.start()
		c.checkNoLeader("with one key of three")
		second.start()
		c.checkContinues(a, proof)
		third.start()
		c.waitFor("three voters", func() bool { return c.leader().member.Members(t.Context())[2].Votes })
		survivor.shutdown()
		c.checkContinues(a, proof)
	})
}

// A follower learns only with the next message that a batch was committed.
func TestRecoverKeepsABatchThatWasStoredButNotApplied(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, a, proof := filled(t, 2)
		leader, survivor := c.leader(), c.all[0]
		if survivor == leader {
			survivor = c.all[1]
		}
		mustAccept(t, c.append(a.next(1)))
		c.partition(leader, true)
		if size := survivor.ledger.Head().Size; size != 40 {
			t.Fatalf("the follower has already applied %d entries", size)
		}
		leader.loseDisk()
		c.partition(leader, false)
		survivor.recover()
		c.start().checkContinues(a, proof)
	})
}

func TestLedgersThatDifferFormNoCluster(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, _, _ := filled(t, 2)
		other := newCluster(t, 2).start()
		mustAccept(t, other.append((&author{c: other, key: other.mint, to: 2}).next(5)))
		other.checkConverged(5)
		other.all[1].retire()
		c.all[0].retire()
		c.all[1].shutdown()
		c.all[1].fs = other.all[1].fs
		c.start().checkNoLeader("from two histories")
	})
}

func TestKeeperWithEntriesThatTheNewClusterLacksStaysOut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, a, proof := filled(t, 3)
		survivor, lost, absent := c.all[0], c.all[1], c.all[2]
		survivor.recover()
		mustAccept(t, c.append(a.next(3)))
		c.checkConverged(43)
		lost.loseDisk()
		absent.recover()
		survivor.start()
		lost.start()
		c.checkContinues(&author{c: c, key: c.mint, seq: 40, to: 2}, proof)
		absent.start()
		time.Sleep(time.Minute)
		if c.leader().member.Members(t.Context())[2].Votes || absent.ledger.Head().Size != 43 {
			t.Error("the keeper has joined, or has lost its entries")
		}
	})
}

func TestRecoverCanBeRepeatedAfterACrash(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		survivor, mem := c.all[0], vfs.NewCrashableMem()
		survivor.fs = mem
		a := c.start().author()
		mustAccept(t, c.append(a.next(40)))
		c.checkConverged(40)
		proof := must(c.leader().member.Prove(t.Context(), 39))
		for _, s := range c.all {
			s.shutdown()
		}
		for _, dir := range []string{"/", survivor.dir} {
			d := must(mem.OpenDir(dir))
			if err := errors.Join(d.Sync(), d.Close()); err != nil {
				t.Fatal(err)
			}
		}
		var mu sync.Mutex
		var disks []*vfs.MemFS
		survivor.fs = errorfs.Wrap(mem, errorfs.InjectorFunc(func(op errorfs.Op) error {
			if op.Kind == errorfs.OpFileSync || op.Kind == errorfs.OpRename {
				mu.Lock()
				defer mu.Unlock()
				disks = append(disks, mem.CrashClone(vfs.CrashCloneCfg{}))
			}
			return nil
		}))
		survivor.recover()
		for _, disk := range append(disks, mem) {
			survivor.fs, a.seq = disk, 40
			survivor.recover()
			c.all[1].loseDisk()
			survivor.start()
			c.all[1].start()
			c.checkContinues(a, proof)
			survivor.shutdown()
		}
	})
}
