package quorum_test

import (
	"errors"
	"testing"
	"testing/synctest"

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
