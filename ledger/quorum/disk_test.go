package quorum_test

import (
	"errors"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
)

// A writeFailure makes the writes to a raft log fail while it holds an error.
type writeFailure struct {
	err atomic.Pointer[error]
	hit atomic.Bool
}

// A roomyFS reports free space, which tells a keeper that a full disk has been cleared.
type roomyFS struct{ vfs.FS }

func (roomyFS) GetDiskUsage(string) (vfs.DiskUsage, error) {
	return vfs.DiskUsage{AvailBytes: 1 << 20}, nil
}

func failRaftLog(k *testKeeper) *writeFailure {
	failure := new(writeFailure)
	k.fs = errorfs.Wrap(roomyFS{vfs.NewMem()}, errorfs.InjectorFunc(func(op errorfs.Op) error {
		if err := failure.err.Load(); err != nil && op.Kind == errorfs.OpFileWrite && strings.Contains(op.Path, "quorum") {
			failure.hit.Store(true)
			return *err
		}
		return nil
	}))
	return failure
}

// The keeper must store a new term while no write succeeds, where raft would panic on an error. These tests use real
// time, because a failed write parks its goroutine.
func TestElectionWhileRaftLogIsUnwritable(t *testing.T) {
	for _, cause := range []error{syscall.ENOSPC, syscall.EIO} {
		t.Run(cause.Error(), func(t *testing.T) {
			c := newCluster(t, 5)
			failures := map[*testKeeper]*writeFailure{}
			for _, k := range c.all {
				failures[k] = failRaftLog(k)
			}
			a := c.start().author()
			mustAccept(t, c.append(a.next(1)))
			leader, victim := c.leader(), c.all[0]
			if victim == leader {
				victim = c.all[1]
			}
			failures[victim].err.Store(&cause)
			leader.shutdown()
			mustAccept(t, c.append(a.next(1)))
			c.waitFor("a write to fail", failures[victim].hit.Load)
			failures[victim].err.Store(nil)
			leader.start()
			if cause == syscall.EIO && !errors.Is(victim.tryShutdown(), cause) {
				t.Error("the keeper did not stop with the I/O error")
			}
			c.checkConverged(2)
		})
	}
}
