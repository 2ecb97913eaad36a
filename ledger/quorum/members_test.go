package quorum_test

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"idlemesh/ledger/quorum"
)

// TestRemove checks that a keeper cannot be removed if too few live keepers would remain for a quorum. Removing a
// keeper that is down must succeed.
func TestRemove(t *testing.T) { synctest.Test(t, testRemove) }

func testRemove(t *testing.T) {
	c := newCluster(t, 3).start()
	a := c.author()
	c.append(a.next(1))
	lead := c.leader()
	var others []*testKeeper
	for _, s := range c.all {
		if s != lead {
			others = append(others, s)
		}
	}
	others[0].shutdown()
	if err := lead.current().Remove(t.Context(), others[1].id); !errors.Is(err, quorum.ErrMember) {
		t.Errorf("remove one of two that are up: %v", err)
	}
	c.append(a.next(1))
	if err := lead.current().Remove(t.Context(), others[0].id); err != nil {
		t.Errorf("remove the one that is down: %v", err)
	}
	c.append(a.next(1))
}

// Operators take the next keeper down once a new one votes, so a voter must be able to sign tree heads.
func TestKeeperVotesOnlyAfterApplyingTheLog(t *testing.T) {
	c := newCluster(t, 3).start()
	a, ctx := c.author(), context.Background()
	var size uint64
	for range 60 {
		size = mustAccept(t, c.append(a.next(1))) + 1
	}
	slow := c.all[(slices.Index(c.all, c.leader())+1)%3]
	slow.shutdown()
	slow.fs = errorfs.Wrap(vfs.NewMem(), errorfs.InjectorFunc(func(op errorfs.Op) error {
		if op.Kind == errorfs.OpFileSyncData && strings.Contains(op.Path, "/ledger/") {
			time.Sleep(30 * time.Millisecond)
		}
		return nil
	}))
	slow.start()
	c.waitFor("the keeper to rejoin", func() bool { return slow.ledger.Head().Size > 0 })
	c.waitFor("the keeper to vote again", func() bool {
		return !slices.ContainsFunc(c.leader().member.Members(ctx), func(x quorum.Status) bool { return !x.Votes })
	})
	if got := slow.ledger.Head().Size; got != size {
		t.Errorf("the keeper votes with %d of %d entries", got, size)
	}
}
