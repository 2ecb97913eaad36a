package quorum_test

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"

	"github.com/cockroachdb/pebble/v2/vfs"

	"idlemesh/ledger/quorum"
	"idlemesh/ledger/record"
	"idlemesh/ledger/tree"
)

// replace commits a membership change that swaps a keeper for one with a new key, and starts the new keeper with the
// mesh that it would verify from the membership chain.
func (c *cluster) replace(old *testKeeper, seed byte) *testKeeper {
	c.t.Helper()
	key, change := newKey(seed), c.mesh.Value.NextMembership()
	change.Gateways = []record.Gateway{{Key: public(c.mint)}}
	change.Keepers[slices.Index(change.Keepers, record.Member{Key: public(old.key)})].Key = public(key)
	e := record.Entry{V: 1, Kind: record.TypeMembership, Idem: record.Ref{seed}, Membership: &change}
	approval := record.Approval{Matter: must(record.Matter(c.mesh.Value, e))}
	var source *testKeeper
	for _, s := range c.all {
		if _, ok := c.mesh.Value.Keeper(s.id); ok && s != old {
			source, e.Approvals = s, append(e.Approvals, must(record.Sign(s.key, approval)))
		}
	}
	index := mustAccept(c.t, c.append([]record.Raw{must(record.Sign(key, e)).Raw()}))
	ctx := context.Background()
	c.waitFor("a head of the new keepers", func() bool { return source.member.Head(ctx).Size > index })
	c.mesh = must(tree.OpenChain(must(source.ledger.MemberChain(ctx, source.member.Head(ctx))), c.mesh))
	s := &testKeeper{club: c, key: key, id: public(key).ID(), fs: vfs.NewMem(), dir: "keeper"}
	c.mu.Lock()
	c.all = append(c.all, s)
	c.mu.Unlock()
	s.start()
	c.waitFor("the new keeper to vote", func() bool {
		return !slices.ContainsFunc(s.member.Members(ctx), func(x quorum.Status) bool { return !x.Votes })
	})
	return s
}

// The test replaces a dead keeper, the leader and a follower, until no keeper of the mesh file is left.
func TestEveryKeeperIsReplaced(t *testing.T) { synctest.Test(t, testEveryKeeperIsReplaced) }

func testEveryKeeperIsReplaced(t *testing.T) {
	c := newCluster(t, 3).start()
	a, ctx, founders := c.author(), context.Background(), slices.Clone(c.all)
	mustAccept(t, c.append(a.next(3)))
	early := must(c.leader().member.Prove(ctx, 0))
	founders[0].shutdown()
	mustAccept(t, c.append(a.next(1)))
	d := c.replace(founders[0], 11)
	for i := 1; i < len(founders); i++ {
		if c.leader() == founders[2] && i == 1 {
			founders[1], founders[2] = founders[2], founders[1]
		}
		c.replace(founders[i], byte(11+i))
		mustAccept(t, c.append(a.next(1)))
		founders[i].shutdown()
	}
	// Two of the new keepers are a majority only if the removed ones were evicted.
	c.all[len(c.all)-1].shutdown()
	last := mustAccept(t, c.append(a.next(1)))
	c.checkConverged(last + 1)
	for name, p := range map[string]tree.Proof{"early": early, "late": must(d.member.Prove(ctx, last))} {
		if _, err := tree.Check(p, c.mesh); err != nil {
			t.Errorf("%s proof: %v", name, err)
		}
	}
	if _, err := tree.Open(must(d.member.HeadAt(ctx, 2)).Note, c.mesh); err != nil {
		t.Errorf("the new keepers cannot sign an early head: %v", err)
	}
	if _, err := d.ledger.Verify(ctx, nil); err != nil {
		t.Error(err)
	}
}

// A new keeper that needs a copy of the ledger verifies it against the keepers in force.
func TestNewKeeperReceivesSnapshot(t *testing.T) { synctest.Test(t, testNewKeeperReceivesSnapshot) }

func testNewKeeperReceivesSnapshot(t *testing.T) {
	c := newCluster(t, 3).start()
	a := c.author()
	mustAccept(t, c.append(a.next(1)))
	c.all[0].shutdown()
	c.replace(c.all[0], 11)
	c.all[1].shutdown()
	for range 40 {
		mustAccept(t, c.append(a.next(1)))
	}
	for _, s := range c.all[2:] {
		if err := s.member.Compact(); err != nil {
			t.Fatal(err)
		}
	}
	c.replace(c.all[1], 12)
	c.checkConverged(mustAccept(t, c.append(a.next(1))) + 1)
}
