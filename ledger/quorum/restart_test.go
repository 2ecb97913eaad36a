package quorum_test

import (
	"errors"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"idlemesh/ledger"
)

// The copy of the ledger in a snapshot is ahead of the snapshot's index, and therefore of the receiver's raft log.
func TestRestartBeforeLogReachesInstalledCopy(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, a, leader, follower := lagging(t)
		c.partition(follower, true)
		follower.start()
		meta, r := leader.openSnapshot()
		follower.install(meta, r)
		if at := follower.ledger.RaftIndex(); at <= meta.Index {
			t.Fatalf("the copy is at raft index %d, want it ahead of the snapshot's %d", at, meta.Index)
		}
		follower.shutdown()
		follower.start()
		meta.Index++ // A local snapshot on the way to the copy's index must not undo the allowance.
		sink := must(follower.member.Snapshots().Create(meta.Version, meta.Index, meta.Term, meta.Configuration,
			meta.ConfigurationIndex, nil))
		if err := sink.Close(); err != nil {
			t.Fatal(err)
		}
		follower.shutdown()
		follower.start()
		c.partition(follower, false)
		mustAccept(t, c.append(a.next(1)))
		c.checkConverged(71)
	})
}

// A keeper must open after a power loss at any sync or rename while it installs a snapshot. The second snapshot
// arrives while the raft log is still behind the first copy.
func TestCrashWhileInstallingSnapshot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, a, leader, follower := lagging(t)
		var (
			mu    sync.Mutex
			disks []*vfs.MemFS
		)
		mem := follower.fs.(*vfs.MemFS)
		for _, dir := range []string{"/", follower.dir} { // A crash must not lose the keeper's whole directory.
			d := must(mem.OpenDir(dir))
			if err := errors.Join(d.Sync(), d.Close()); err != nil {
				t.Fatal(err)
			}
		}
		crash := func() {
			mu.Lock()
			defer mu.Unlock()
			disks = append(disks, mem.CrashClone(vfs.CrashCloneCfg{}))
		}
		onSync := &errorfs.Toggle{Injector: errorfs.InjectorFunc(func(op errorfs.Op) error {
			if op.Kind == errorfs.OpFileSync || op.Kind == errorfs.OpRename {
				crash()
			}
			return nil
		})}
		follower.fs = errorfs.Wrap(mem, onSync)
		c.partition(follower, true)
		follower.start()
		onSync.On()
		follower.install(leader.openSnapshot())
		mustAccept(t, c.append(a.next(1)))
		follower.install(leader.openSnapshot())
		onSync.Off()
		crash()
		follower.shutdown()
		for i, disk := range disks {
			follower.fs = disk
			for range 2 {
				if err := follower.tryStart(); err != nil {
					t.Fatalf("crash %d of %d: %v", i+1, len(disks), err)
				}
				if size := follower.ledger.Head().Size; size < 70 && follower.member.Index() > 0 {
					t.Errorf("crash %d of %d: the snapshot is current, but the ledger has %d entries",
						i+1, len(disks), size)
				}
				follower.shutdown()
			}
		}
		if size := follower.ledger.Head().Size; size != 71 {
			t.Errorf("the ledger has %d entries after the last crash, want 71", size)
		}
	})
}

// A keeper that has lost only its raft directory rejoins with a ledger that is ahead of its new raft log.
func TestRestartWhileRejoiningWithLedger(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, a, leader, follower := lagging(t)
		follower.start()
		c.checkConverged(70)
		follower.shutdown()
		if err := follower.fs.RemoveAll(follower.dir + "/quorum"); err != nil {
			t.Fatal(err)
		}
		c.partition(follower, true)
		follower.start()
		follower.install(leader.openSnapshot())
		follower.shutdown()
		follower.start()
		c.partition(follower, false)
		mustAccept(t, c.append(a.next(1)))
		c.checkConverged(71)
	})
}

// The allowance for an installed copy must not hide a raft log that loses batches later.
func TestLostLogIsDetectedAfterSnapshot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, a, _, follower := lagging(t)
		follower.start()
		c.checkConverged(70)
		mustAccept(t, c.append(a.next(1)))
		c.checkConverged(71)
		follower.shutdown()
		if err := follower.fs.RemoveAll(follower.dir + "/quorum/log"); err != nil {
			t.Fatal(err)
		}
		if err := follower.tryStart(); !errors.Is(err, ledger.ErrCorrupt) {
			t.Errorf("start = %v, want ErrCorrupt", err)
		}
	})
}
