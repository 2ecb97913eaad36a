package gateway

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/gateway/internal/follower"
	"idlemesh/mesh/wire"
)

// Each account has its own storage quota, which limits both uploads and jobs.
func TestQuota(t *testing.T) {
	c := newTestMesh(t, func(c *Config) { c.Quota = 1000 })
	g, me, other := c.gateway, c.tenant.ID(), record.NodeID{7}
	ref := func(n byte) record.Ref { return record.Ref{n, 99} }
	for _, x := range []struct {
		who  record.NodeID
		ref  byte
		size int64
		may  bool
	}{
		// A repeated blob counts against the quota only once.
		{me, 1, 1001, false}, {me, 1, 1 << 62, false}, {me, 1, 600, true}, {me, 1, 600, true},
		{me, 2, 401, false}, {other, 2, 1000, true}, {me, 2, 400, true}, {me, 3, 1, false}, {me, 4, 0, true},
	} {
		if g.MayStore(x.who, ref(x.ref), x.size) != x.may {
			t.Errorf("%s sends %d bytes: want %v", x.who.Short(), x.size, x.may)
		}
	}
	q := c.request(0) // references a 6-byte module
	var refusal *wire.Error
	if _, err := c.submit(q); !errors.As(err, &refusal) || refusal.Code != wire.Funds {
		t.Errorf("job over quota: got %v, want a Funds error", err)
	} else if !strings.Contains(refusal.Next, "job erase") {
		t.Errorf("the advice %q does not say how to free space", refusal.Next)
	}
	if b := c.earned(me); b != 5*record.Credit {
		t.Errorf("the refused job has cost %v", 5*record.Credit-b)
	}
	g.sweep(g.env.Now() + record.Span(time.Hour) + 1000)
	if left := tablesOf(g).Quotas; len(left) != 0 {
		t.Errorf("%d bytes of quotas remain after their blobs expired", len(left))
	}
	if _, err := c.submit(q); err != nil {
		t.Errorf("an hour later: %v", err)
	}
	if free := 1000 - int64(module.Size); g.MayStore(me, ref(5), free+1) || !g.MayStore(me, ref(5), free) {
		t.Error("its job's module is not counted")
	}
}

// Only the leases that this gateway supervises raise a provider's quota.
func TestOutputLimitsFollowLeases(t *testing.T) {
	key, jobs := newKey(t), newJobTable()
	for i, r := range []role{roleSupervisor, roleStandby} {
		j := newJob(sign(t, key, record.Job{Shards: 1, Limits: record.Limits{Output: uint64(5000 + i)}}), 0)
		lease := sign(t, key, record.Lease{Job: j.ref, Bid: sign(t, key, record.Bid{})})
		jobs.assign(j, r, 0)
		jobs.beginLease(j, follower.Entry{Lease: &lease})
	}
	got := jobs.outputLimits(key.ID())
	if !slices.Equal(got, []uint64{5000}) || jobs.outputLimits(record.NodeID{1}) != nil {
		t.Errorf("the provider's limits are %v, want 5000", got)
	}
}
